//! A changed boot id discards the journal, but does not prove that the application is empty.

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::app::instance::scripted::ScriptedDetector;
use decree_sidecar::app::instance::system::KernelDetector;
use decree_sidecar::app::instance::{Error, InstanceDetector, InstanceId};
use decree_wire::heartbeat::{CallsFor, State};

use crate::support::agent::{Agent, World};

/// The same application, seen by a sidecar with another boot id.
#[derive(Debug)]
struct OtherBoot(Arc<ScriptedDetector>);

impl InstanceDetector for OtherBoot {
    fn current(&self) -> Result<Option<InstanceId>, Error> {
        Ok(self.0.current()?.map(|instance| InstanceId { boot: "other".into(), ..instance }))
    }

    fn boot(&self) -> Result<String, Error> {
        Ok("other".into())
    }
}

/// Applies one command, then stops the sidecar.
async fn applied_once() -> World {
    let world = World::new().await;
    let agent = world.start();
    agent.at(world.command("a", "1").await).await;
    agent.stop().await;
    world
}

fn start(world: &World) -> Agent {
    world.start_with_detector(Arc::new(OtherBoot(world.detector.clone())))
}

#[tokio::test(start_paused = true)]
async fn an_application_that_kept_running_is_restarted_before_the_replay() {
    let world = applied_once().await;
    // The second sidecar finds a journal of its own boot, which must remember the doubt.
    for _ in 0..2 {
        let agent = start(&world);
        let progress = agent.until(|progress| progress.calls_for == Some(CallsFor::ContainerRestart)).await;
        assert!(progress.unknown.unwrap().message.contains("boot id changed"));
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(world.app.current_positions(), [1]);
        agent.stop().await;
    }
    world.restart_application(2);
    for _ in 0..2 {
        let agent = start(&world);
        agent.until(|progress| progress.state == State::Running).await;
        assert_eq!(world.app.current_positions(), [1]);
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_real_reboot_the_new_application_needs_no_restart() {
    let world = applied_once().await;
    world.detector.stop();
    let agent = start(&world);
    world.restart_application(1);
    let progress = agent.until(|progress| progress.state == State::Running).await;
    assert_eq!((world.app.current_positions(), progress.tally.rebuilds), (vec![1], 0));
}

#[test]
fn only_a_listener_that_predates_the_detector_counts_as_already_running() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let port = socket.local_addr().unwrap().port();
    let early = KernelDetector::new(port);
    rustix::net::listen(&socket, 1).unwrap();
    assert_eq!((early.at_startup(), early.current().unwrap().is_some()), (None, true));
    assert_eq!(KernelDetector::new(port).at_startup(), early.current().unwrap());
}
