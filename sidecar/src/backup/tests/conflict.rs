//! The export of a member whose log conflicts with the group's, and shares a bucket with it.

use decree_wire::command::Command;
use decree_wire::position::Position;

use super::engine::Engine;
use crate::backup::export::source::Agents;
use crate::backup::format::frame::FrameReader;
use crate::backup::format::verify::read_header;
use crate::log::NewEntry;
use crate::snapshot::manifest::Manifest;

#[tokio::test(flavor = "multi_thread")]
async fn it_starts_from_no_snapshot_of_the_other_log() {
    let mut engine = Engine::new("a").await;
    engine.command().await;
    engine.command().await;
    let own = engine.snapshot(Position(1)).await;
    let mut other = Engine::new("a").await;
    other.command().await;
    other.append(&NewEntry::Command(Command { id: Some("other".into()), ..Command::default() })).await;
    let foreign = engine.store_snapshot_ending_at(&other.read(Position(2)).await, None).await;

    for (agents, expected) in [(Agents::Stopped, foreign), (Agents::Conflicting, own)] {
        let file = engine.export_with(agents, None, None).await.unwrap();
        let header = read_header(&mut FrameReader::open(&file[..]).unwrap()).unwrap().0;
        assert_eq!(header.snapshots().iter().map(Manifest::name).collect::<Vec<_>>(), [expected]);
    }
}
