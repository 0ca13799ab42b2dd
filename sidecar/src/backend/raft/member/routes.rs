//! The member management endpoints that the operator calls.

use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use decree_wire::control::Control;
use decree_wire::group::MemberId;
use decree_wire::heartbeat::Told;
use decree_wire::member::{
    Find, Found, HandOver, Hold, Initialize, Join, Learner, LogId, Member, Ordered, Place, Places, Promote,
    Recover, Remove, Role, Scan, Scanned, Settle, Survey, Surveyed, path,
};
use decree_wire::settings::Settings;
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::LocalMember;
use super::error::Refused;
use super::report::say;
use crate::backend::raft::RaftLog;
use crate::backend::raft::heartbeat::inbox::HeartbeatStore;
use crate::backend::raft::membership::Change;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types;
use crate::log::{Log, NewEntry};

/// How long to wait for the log to open after the member is assigned to a group.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for a scan of the decisions topic before the caller must retry.
const SURVEY_WAIT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
struct MemberApi {
    seat: LocalMember,
    heard: HeartbeatStore,
}

type ApiResult<T> = Result<T, Refused>;

/// Returns the member management routes.
pub fn router(seat: LocalMember, heard: HeartbeatStore) -> Router {
    Router::new()
        .route(path::MEMBER, get(member))
        .route(path::INITIALIZE, post(initialize))
        .route(path::JOIN, post(join))
        .route(path::PLACES, post(places))
        .route(path::HOLD, post(hold))
        .route(path::RECOVER, post(recover))
        .route(path::FIND, post(find))
        .route(path::SURVEY, post(survey))
        .route(path::RESTORE, post(restore))
        .route(path::LET_GO, post(let_go))
        .route(path::LEARNER, post(learner))
        .route(path::PROMOTE, post(promote))
        .route(path::REMOVE, post(remove))
        .route(path::SETTLE, post(settle))
        .route(path::HAND_OVER, post(hand_over))
        .route(path::SCAN, post(scan))
        .route(path::SETTINGS, post(settings))
        .route(path::HEARTBEATS, get(heartbeats))
        .with_state(MemberApi { seat, heard })
}

async fn member(State(door): State<MemberApi>) -> Json<Member> {
    Json(say(&door.seat))
}

async fn initialize(State(MemberApi { seat, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Initialize { genesis, place } = read(&body)?;
    if genesis.first != seat.id() {
        let (first, own) = (genesis.first, seat.id());
        return Err(Refused::conflict(format!("the founding member is {first}, but this is member {own}")));
    }
    let has = |fork: &decree_wire::ancestor::Ancestor| fork.fork.is_some();
    if seat.genesis().is_none() && genesis.ancestors.iter().any(has) {
        let why = "this incarnation continues an earlier log, which this member does not have";
        return Err(Refused::conflict(why));
    }
    seat.decide(genesis.into()).await?;
    let log =
        seat.taken(OPEN_TIMEOUT).await.ok_or_else(|| Refused::unavailable("the log is still opening"))?;
    Ok(log.initialize(found(place)).await?)
}

async fn join(State(MemberApi { seat, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Join { genesis } = read(&body)?;
    seat.decide(genesis.into()).await?;
    seat.taken(OPEN_TIMEOUT).await.map(drop).ok_or_else(|| Refused::unavailable("the log is still opening"))
}

async fn places(State(door): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Places { incarnation, places } = read(&body)?;
    if door.seat.genesis().is_none_or(|own| own.incarnation != incarnation) {
        return Err(Refused::conflict(format!("this member does not belong to incarnation {incarnation}")));
    }
    door.log()?.places().tell(places.into_iter().map(|(id, place)| (id.0, found(place))).collect());
    Ok(())
}

async fn hold(State(MemberApi { seat, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Hold { incarnation } = read(&body)?;
    Ok(seat.hold(&incarnation).await?)
}

async fn recover(State(MemberApi { seat, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Recover { genesis, place } = read(&body)?;
    Ok(seat.recover(genesis.into(), found(place)).await?)
}

async fn find(State(MemberApi { seat, .. }): State<MemberApi>, body: Bytes) -> ApiResult<Json<Found>> {
    let Find { topic } = read(&body)?;
    if let Some(own) = seat.genesis() {
        return Err(Refused::conflict(format!(
            "this member already belongs to incarnation {}",
            own.incarnation
        )));
    }
    scan_response(seat.salvage().find(topic, SURVEY_WAIT).await)
}

async fn survey(State(MemberApi { seat, .. }): State<MemberApi>, body: Bytes) -> ApiResult<Json<Surveyed>> {
    let Survey { genesis } = read(&body)?;
    if seat.salvage().restores().as_ref() == Some(&genesis.incarnation) {
        return Err(Refused::conflict(format!(
            "this member is restoring the log for incarnation {}",
            genesis.incarnation
        )));
    }
    scan_response(seat.salvage().survey(genesis.into(), SURVEY_WAIT).await)
}

fn scan_response<T>(outcome: Option<Result<T, String>>) -> ApiResult<Json<T>> {
    match outcome {
        Some(Ok(seen)) => Ok(Json(seen)),
        Some(Err(why)) => Err(Refused::unavailable(why)),
        None => Err(Refused::unavailable("the decisions topic is still being read; retry later")),
    }
}

async fn restore(State(MemberApi { seat, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Recover { genesis, place } = read(&body)?;
    if genesis.first != seat.id() {
        let (first, own) = (genesis.first, seat.id());
        return Err(Refused::conflict(format!("the founding member is {first}, but this is member {own}")));
    }
    let genesis = Genesis::from(genesis);
    match seat.genesis() {
        Some(own) if *own == genesis => return Ok(()),
        Some(own) => {
            let before = genesis.ancestors.iter().any(|life| life.incarnation == own.incarnation);
            if !before || !seat.disk().hold().is_held() {
                let why = format!("this member was not frozen in incarnation {}", own.incarnation);
                return Err(Refused::conflict(why));
            }
        }
        None => {}
    }
    seat.salvage().restore(genesis, found(place));
    Ok(())
}

async fn let_go(State(MemberApi { seat, .. }): State<MemberApi>) {
    seat.let_go();
}

async fn learner(State(door): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Learner { seen, id, place } = read(&body)?;
    door.change(seen, Change::Add(id.0, found(place))).await
}

async fn promote(State(door): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Promote { seen, id, instead_of } = read(&body)?;
    door.change(seen, Change::Promote { id: id.0, instead_of: instead_of.map(|id| id.0) }).await
}

async fn remove(State(door): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Remove { seen, id, stays } = read(&body)?;
    door.change(seen, Change::Remove { id: id.0, stays }).await
}

async fn settle(State(door): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Settle { seen } = read(&body)?;
    door.change(seen, Change::Settle).await
}

async fn hand_over(State(door): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let HandOver { to: MemberId(to) } = read(&body)?;
    Ok(door.log()?.hand_over_to(to).await?)
}

async fn scan(State(door): State<MemberApi>, body: Bytes) -> ApiResult<Json<Scanned>> {
    let Scan { from } = read(&body)?;
    Ok(Json(door.log()?.scan(from).await?))
}

async fn settings(State(door): State<MemberApi>, body: Bytes) -> ApiResult<Json<Ordered>> {
    let settings: Settings = read(&body)?;
    let position = door.led()?.append(&NewEntry::Control(Control::Settings(settings))).await?;
    Ok(Json(Ordered { position }))
}

async fn heartbeats(State(door): State<MemberApi>) -> ApiResult<Json<Vec<Told>>> {
    door.led()?;
    Ok(Json(door.heard.all()))
}

impl MemberApi {
    fn log(&self) -> ApiResult<&RaftLog> {
        self.seat.log().ok_or_else(|| Refused::conflict("this member has not joined a group yet"))
    }

    /// Returns the log if this member considers itself the leader.
    fn led(&self) -> ApiResult<&RaftLog> {
        let log = self.log()?;
        let view = log.view();
        if view.role == Role::Leader { Ok(log) } else { Err(Refused::not_leader(view.leader)) }
    }

    async fn change(&self, seen: LogId, change: Change) -> ApiResult<()> {
        let log = self.log()?;
        let joint = log.view().voters.len() > 1 && change != Change::Settle;
        if joint {
            return Err(Refused::conflict("a membership change is in progress and must be settled first"));
        }
        let at = types::LogId::new(types::CommittedLeaderId::new(seen.term), seen.index);
        Ok(log.change(Some(at), change).await?)
    }
}

fn found(place: Place) -> types::Member {
    let Place { pod, address, zone } = place;
    types::Member { agent: pod, address, zone }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    serde_json::from_slice(body)
        .map_err(|error| Refused(StatusCode::BAD_REQUEST, format!("parse the request: {error}")))
}
