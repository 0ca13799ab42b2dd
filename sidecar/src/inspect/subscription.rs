//! Lists the waiting and the refused events of a subscription.

use std::time::Duration;

use decree_wire::position::Position;
use decree_wire::subscription::{CONFLICT_STATUS, MAX_HOPS};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::features::subscriptions::backlog::{Backlog, Logged};
use crate::features::subscriptions::state::SendFailure;
use crate::log::{self, Log};
use crate::protocol::subscriptions::controls::Listed;
use crate::protocol::subscriptions::ledger::ActiveSubscription;
use crate::protocol::subscriptions::record::{Details, Reason};

/// Limits on the search for waiting events, which may lie far apart in the log.
const MAX_WAITING: usize = 20;
const MAX_READS: usize = 64;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The events of a subscription that have not been delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EventList {
    pub subscription: String,
    /// The endpoint is not called until somebody resumes the subscription.
    pub stopped: bool,
    /// Why the next event is not sent.
    pub problem: Option<String>,
    /// The number of waiting events, and the first of them.
    pub backlog: u64,
    pub waiting: Vec<ListedEvent>,
    /// Newest first.
    pub refused: Vec<ListedEvent>,
    /// The number of earlier refused events that are no longer listed.
    pub unlisted: u64,
    /// The number of this agent's events that wait for a majority of its class. They are not in the log yet.
    pub unconfirmed: u64,
    /// Why no events have reached the log for some time.
    pub unconfirmed_problem: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListedEvent {
    /// Counted from 1 in its subscription.
    pub number: u64,
    /// The position of the command that caused it.
    pub cause: Position,
    pub id: String,
    #[serde(rename = "type")]
    pub kind: String,
    /// The log time of its refusal, and a phrase such as "status 400".
    pub refused_at: Option<i64>,
    pub reason: Option<String>,
    /// The start of the endpoint's last response, or why the event was withheld.
    pub excerpt: String,
    /// It goes to an endpoint, and the log still has it.
    pub can_resend: bool,
}

impl ListedEvent {
    fn new(number: u64, cause: Position, Details { id, kind, excerpt }: Details) -> Self {
        Self { number, cause, id, kind, excerpt, ..Self::default() }
    }

    fn of_waiting(Logged { number, event, .. }: &Logged) -> Self {
        Self::new(*number, event.at.cause, Details::of(event, ""))
    }

    fn of_refused(Listed { event, time, .. }: &Listed) -> Self {
        let reason = match event.reason {
            Reason::Status(CONFLICT_STATUS) => format!("status {CONFLICT_STATUS}, possibly delivered"),
            Reason::Status(status) => format!("status {status}"),
            Reason::Skipped => "skipped".into(),
            Reason::Withheld => "withheld".into(),
            Reason::Invalid => "not a valid command".into(),
            Reason::TooManyHops => format!("over {MAX_HOPS} hops"),
        };
        let listed = Self::new(event.number, event.cause, event.details.clone().unwrap_or_default());
        Self { refused_at: Some(*time), reason: Some(reason), ..listed }
    }
}

/// `failure` is that of the next event.
pub(crate) async fn list_events(
    log: &dyn Log,
    name: &str,
    active: &ActiveSubscription,
    failure: Option<SendFailure>,
) -> Result<EventList, log::Error> {
    let refused_events =
        active.controls.as_ref().map(|controls| controls.refused.clone()).unwrap_or_default();
    let earliest = log.earliest_event().await?;
    let refused = refused_events.listed.iter().rev().map(|listed| ListedEvent {
        can_resend: active.class.is_none() && !listed.is_trimmed && listed.event.entry >= earliest,
        ..ListedEvent::of_refused(listed)
    });
    let resends = refused_events.resends.iter().take(MAX_WAITING);
    let mut waiting: Vec<_> = resends.map(|resend| ListedEvent::of_refused(&resend.listed)).collect();
    // After a timeout, the events that were found so far are listed.
    timeout(SEARCH_TIMEOUT, read_backlog(log, name, active, &mut waiting)).await.unwrap_or(Ok(()))?;
    if let (Some(next), Some(failure)) = (waiting.first_mut(), &failure) {
        next.excerpt.clone_from(&failure.excerpt);
    }
    Ok(EventList {
        subscription: name.to_owned(),
        stopped: active.is_stopped(),
        problem: failure.map(|failure| failure.why),
        backlog: active.backlog(),
        waiting,
        unlisted: active.still_refused().saturating_sub(refused.len() as u64),
        refused: refused.collect(),
        ..EventList::default()
    })
}

async fn read_backlog(
    log: &dyn Log,
    name: &str,
    active: &ActiveSubscription,
    waiting: &mut Vec<ListedEvent>,
) -> Result<(), log::Error> {
    let Some(from) = active.unsent_from else { return Ok(()) };
    let mut backlog = Backlog::open(log, name, from).await?;
    let mut count = active.sent;
    for _ in 0..MAX_READS {
        if count >= active.events || waiting.len() >= MAX_WAITING {
            break;
        }
        if let Some(logged) = backlog.after(log, count).await? {
            count = logged.number;
            waiting.push(ListedEvent::of_waiting(&logged));
        }
    }
    Ok(())
}
