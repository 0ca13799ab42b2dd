//! The member management endpoints that the operator calls.

use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use decree_wire::control::Control;
use decree_wire::group::{LogId, MemberId};
use decree_wire::heartbeat::ReceivedHeartbeat;
use decree_wire::member::{
    Find, Found, HandOver, Hold, Initialize, Join, Learner, Member, Ordered, Place, Places, Promote, Recover,
    Remove, Role, Scan, Scanned, Settle, Survey, Surveyed, path,
};
use decree_wire::settings::Settings;
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::LocalMember;
use super::error::Refused;
use super::report::status;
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
    member: LocalMember,
    heartbeats: HeartbeatStore,
}

type ApiResult<T> = Result<T, Refused>;

/// Returns the member management routes.
pub fn router(member: LocalMember, heartbeats: HeartbeatStore) -> Router {
    Router::new()
        .route(path::MEMBER, get(status_handler))
        .route(path::INITIALIZE, post(initialize))
        .route(path::JOIN, post(join))
        .route(path::PLACES, post(places))
        .route(path::HOLD, post(freeze))
        .route(path::RECOVER, post(recover))
        .route(path::FIND, post(find))
        .route(path::SURVEY, post(survey))
        .route(path::RESTORE, post(restore))
        .route(path::LET_GO, post(release))
        .route(path::LEARNER, post(learner))
        .route(path::PROMOTE, post(promote))
        .route(path::REMOVE, post(remove))
        .route(path::SETTLE, post(settle))
        .route(path::HAND_OVER, post(transfer_leadership))
        .route(path::SCAN, post(scan))
        .route(path::SETTINGS, post(settings))
        .route(path::HEARTBEATS, get(list_heartbeats))
        .with_state(MemberApi { member, heartbeats })
}

async fn status_handler(State(api): State<MemberApi>) -> Json<Member> {
    Json(status(&api.member))
}

fn check_founder(first: MemberId, own_id: MemberId) -> ApiResult<()> {
    if first != own_id {
        return Err(Refused::conflict(format!(
            "the founding member is {first}, but this is member {own_id}"
        )));
    }
    Ok(())
}

async fn initialize(State(MemberApi { member, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Initialize { genesis, place } = read(&body)?;
    check_founder(genesis.first, member.id())?;
    let is_forked = |ancestor: &decree_wire::ancestor::Ancestor| ancestor.fork.is_some();
    if member.genesis().is_none() && genesis.ancestors.iter().any(is_forked) {
        let why = "this incarnation continues an earlier log, which this member does not have";
        return Err(Refused::conflict(why));
    }
    let log = assign_and_open(&member, genesis.into()).await?;
    Ok(log.initialize(raft_member(place)).await?)
}

async fn join(State(MemberApi { member, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Join { genesis } = read(&body)?;
    assign_and_open(&member, genesis.into()).await.map(drop)
}

async fn assign_and_open(member: &LocalMember, genesis: Genesis) -> ApiResult<&RaftLog> {
    member.assign(genesis).await?;
    member.wait_for_log(OPEN_TIMEOUT).await.ok_or_else(|| Refused::unavailable("the log is still opening"))
}

async fn places(State(api): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Places { incarnation, places } = read(&body)?;
    if api.member.genesis().is_none_or(|genesis| genesis.incarnation != incarnation) {
        return Err(Refused::conflict(format!("this member does not belong to incarnation {incarnation}")));
    }
    api.log()?
        .addresses()
        .set_overrides(places.into_iter().map(|(id, place)| (id.0, raft_member(place))).collect());
    Ok(())
}

async fn freeze(State(MemberApi { member, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Hold { incarnation } = read(&body)?;
    Ok(member.freeze(&incarnation).await?)
}

async fn recover(State(MemberApi { member, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Recover { genesis, place } = read(&body)?;
    Ok(member.recover(genesis.into(), raft_member(place)).await?)
}

async fn find(State(MemberApi { member, .. }): State<MemberApi>, body: Bytes) -> ApiResult<Json<Found>> {
    let Find { topic } = read(&body)?;
    if let Some(current) = member.genesis() {
        return Err(Refused::conflict(format!(
            "this member already belongs to incarnation {}",
            current.incarnation
        )));
    }
    scan_response(member.restore_requests().find(topic, SURVEY_WAIT).await)
}

async fn survey(State(MemberApi { member, .. }): State<MemberApi>, body: Bytes) -> ApiResult<Json<Surveyed>> {
    let Survey { genesis } = read(&body)?;
    if member.restore_requests().restoring().as_ref() == Some(&genesis.incarnation) {
        return Err(Refused::conflict(format!(
            "this member is restoring the log for incarnation {}",
            genesis.incarnation
        )));
    }
    scan_response(member.restore_requests().survey(genesis.into(), SURVEY_WAIT).await)
}

fn scan_response<T>(outcome: Option<Result<T, String>>) -> ApiResult<Json<T>> {
    match outcome {
        Some(Ok(result)) => Ok(Json(result)),
        Some(Err(why)) => Err(Refused::unavailable(why)),
        None => Err(Refused::unavailable("the decisions topic is still being read; retry later")),
    }
}

async fn restore(State(MemberApi { member, .. }): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Recover { genesis, place } = read(&body)?;
    check_founder(genesis.first, member.id())?;
    let genesis = Genesis::from(genesis);
    match member.genesis() {
        Some(current) if *current == genesis => return Ok(()),
        Some(current) => {
            let is_ancestor =
                genesis.ancestors.iter().any(|ancestor| ancestor.incarnation == current.incarnation);
            if !is_ancestor || !member.disk().freeze_state().is_frozen() {
                let why = format!("this member was not frozen in incarnation {}", current.incarnation);
                return Err(Refused::conflict(why));
            }
        }
        None => {}
    }
    member.restore_requests().restore(genesis, raft_member(place));
    Ok(())
}

async fn release(State(MemberApi { member, .. }): State<MemberApi>) {
    member.release();
}

async fn learner(State(api): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Learner { seen: expected, id, place } = read(&body)?;
    api.change(expected, Change::Add(id.0, raft_member(place))).await
}

async fn promote(State(api): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Promote { seen: expected, id, instead_of } = read(&body)?;
    api.change(expected, Change::Promote { id: id.0, instead_of: instead_of.map(|id| id.0) }).await
}

async fn remove(State(api): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Remove { seen: expected, id, stays } = read(&body)?;
    api.change(expected, Change::Remove { id: id.0, stays }).await
}

async fn settle(State(api): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let Settle { seen: expected } = read(&body)?;
    api.change(expected, Change::Settle).await
}

async fn transfer_leadership(State(api): State<MemberApi>, body: Bytes) -> ApiResult<()> {
    let HandOver { to: MemberId(to) } = read(&body)?;
    Ok(api.log()?.transfer_leadership_to(to).await?)
}

async fn scan(State(api): State<MemberApi>, body: Bytes) -> ApiResult<Json<Scanned>> {
    let Scan { from } = read(&body)?;
    Ok(Json(api.log()?.scan(from).await?))
}

async fn settings(State(api): State<MemberApi>, body: Bytes) -> ApiResult<Json<Ordered>> {
    let settings = read::<Settings>(&body)?.with_new_key();
    let position = api.leader_log()?.append(&NewEntry::Control(Control::Settings(settings))).await?;
    Ok(Json(Ordered { position }))
}

async fn list_heartbeats(State(api): State<MemberApi>) -> ApiResult<Json<Vec<ReceivedHeartbeat>>> {
    api.leader_log()?;
    Ok(Json(api.heartbeats.all()))
}

impl MemberApi {
    fn log(&self) -> ApiResult<&RaftLog> {
        self.member.log().ok_or_else(|| Refused::conflict("this member has not joined a group yet"))
    }

    /// Returns the log if this member considers itself the leader.
    fn leader_log(&self) -> ApiResult<&RaftLog> {
        let log = self.log()?;
        let view = log.view();
        if view.role == Role::Leader { Ok(log) } else { Err(Refused::not_leader(view.leader)) }
    }

    async fn change(&self, expected: LogId, change: Change) -> ApiResult<()> {
        let log = self.log()?;
        let joint = log.view().voters.len() > 1 && change != Change::Settle;
        if joint {
            return Err(Refused::conflict("a membership change is in progress and must be settled first"));
        }
        let at = types::LogId::new(types::CommittedLeaderId::new(expected.term), expected.index);
        Ok(log.change(Some(at), change).await?)
    }
}

fn raft_member(place: Place) -> types::Member {
    let Place { pod, address, zone } = place;
    types::Member { agent: pod, address, zone }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    serde_json::from_slice(body)
        .map_err(|error| Refused(StatusCode::BAD_REQUEST, format!("parse the request: {error}")))
}
