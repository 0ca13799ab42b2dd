//! Decides from the journal and the current listeners whether the application's state is known, and how to
//! recover if it is not. No I/O.

use decree_wire::heartbeat::CallsFor;
use decree_wire::position::Position;
use decree_wire::probe::Restart;

use super::{Error, InstanceId};

/// What the journal records about the application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedState {
    /// The instance that holds the applied commands, or `None` if nothing has been applied.
    pub life: Option<InstanceId>,
    /// A delivery that started but has no recorded result.
    pub begun: Option<PendingDelivery>,
    /// The state is dirty: data from before a reboot may remain, and the journal that described it is gone.
    pub haunted: bool,
    /// Why the instance's state no longer matches the log, if it does not.
    pub lost: Option<String>,
}

/// A delivery that started but has no recorded result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDelivery {
    /// The command's position.
    pub position: Position,
    /// The instance that it was sent to.
    pub life: InstanceId,
    /// The settings declare the command safe to deliver twice.
    pub idempotent: bool,
}

/// An observation of the application's port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// Nothing is listening: the application has exited or not started yet.
    Nobody,
    /// This instance is listening.
    Life(InstanceId),
    /// The instance could not be identified.
    Hidden,
}

impl Observation {
    /// Converts the result of [`InstanceDetector::current`](super::InstanceDetector::current), logging any error.
    pub(crate) fn from_result(current: Result<Option<InstanceId>, Error>) -> Self {
        match current {
            Ok(Some(instance)) => Self::Life(instance),
            Ok(None) => Self::Nobody,
            Err(error) => {
                tracing::warn!(%error, "cannot identify the application; a reconnect counts as a restart");
                Self::Hidden
            }
        }
    }
}

/// Whether the application's state is known; if not, why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The state reflects exactly the applied entries, or will once the application is listening.
    Known,
    /// A new, empty instance has replaced the one that held the applied commands.
    New(String),
    /// The instance whose state is or may be wrong is still listening.
    Alive(String),
    /// That instance has stopped, and its successor is not listening yet.
    Gone(String),
    /// It is impossible to tell whether the application restarted.
    Hidden(String),
}

/// Compares an observation with the journal.
pub fn verdict(recorded: &RecordedState, observation: &Observation) -> Verdict {
    if recorded.haunted {
        let rebooted = "the machine rebooted, and data that the application wrote earlier may remain";
        return Verdict::New(recorded.lost.as_deref().unwrap_or(rebooted).into());
    }
    if let Some(pending) = &recorded.begun {
        let why = format!(
            "the delivery of position {} is in doubt, so the application may or may not have processed it",
            pending.position
        );
        // Redelivery cannot fix an instance that holds entries which the log has lost.
        let can_redeliver = pending.idempotent && recorded.lost.is_none();
        return match observation {
            Observation::Life(current) if *current == pending.life && can_redeliver => Verdict::Known,
            Observation::Life(current) if current.succeeds(&pending.life) => Verdict::New(why),
            // The original instance was never identified, so no later one can be proven different.
            Observation::Life(_) if pending.life.is_unidentified() => Verdict::Hidden(why),
            Observation::Life(_) => Verdict::Alive(why),
            Observation::Nobody => Verdict::Gone(why),
            Observation::Hidden => Verdict::Hidden(why),
        };
    }
    if let (Some(why), Some(instance)) = (&recorded.lost, &recorded.life) {
        let why = why.clone();
        return match observation {
            Observation::Life(current) if current.succeeds(instance) => Verdict::New(why),
            Observation::Life(_) if instance.is_unidentified() => Verdict::Hidden(why),
            Observation::Life(_) => Verdict::Alive(why),
            Observation::Nobody => Verdict::Gone(why),
            Observation::Hidden => Verdict::Hidden(why),
        };
    }
    match (&recorded.life, observation) {
        // Nothing has been applied, so every instance is equally empty.
        (None, _) => Verdict::Known,
        (Some(instance), Observation::Life(current)) if instance == current => Verdict::Known,
        (Some(instance), Observation::Life(current)) if current.succeeds(instance) => Verdict::New(format!(
            "the application restarted and lost its applied commands ({instance} before, {current} now)"
        )),
        (Some(instance), Observation::Life(_)) if instance.is_unidentified() => {
            Verdict::Hidden(String::from(
                "the instance that received the applied commands was never identified, so a restart cannot \
             be ruled out",
            ))
        }
        (Some(instance), Observation::Life(current)) => Verdict::Alive(format!(
            "only some of the application's listening sockets changed ({instance} before, {current} now)"
        )),
        // The next connection will show which instance it is.
        (Some(_), Observation::Nobody) => Verdict::Known,
        (Some(_), Observation::Hidden) => Verdict::Hidden(String::from(
            "the connection to the application was lost, and restarts cannot be detected on this machine",
        )),
    }
}

/// The action to take on a verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// The next command may be delivered.
    GoOn,
    /// The application is empty. Replay the log, for the given reason.
    Rebuild(String),
    /// Wait for the next instance to listen.
    Wait(String),
    /// Kubernetes must first restart the container or replace the pod.
    Call(CallsFor, String),
}

/// Chooses the action for `verdict`. `restart` says what must be restarted to reset the application's state.
pub(crate) fn plan_recovery(verdict: Verdict, restart: Restart) -> Recovery {
    match (verdict, restart) {
        (Verdict::Known, _) => Recovery::GoOn,
        (Verdict::New(why), Restart::Container) => Recovery::Rebuild(why),
        (Verdict::Alive(why), Restart::Container) => Recovery::Call(CallsFor::ContainerRestart, why),
        (Verdict::Gone(why), Restart::Container) => Recovery::Wait(why),
        // A container restart would be undetectable too.
        (Verdict::Hidden(why), _) => Recovery::Call(CallsFor::Eviction, why),
        (Verdict::New(why) | Verdict::Alive(why) | Verdict::Gone(why), Restart::Pod) => {
            Recovery::Call(CallsFor::Eviction, why)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn instance(inodes: &[u32]) -> InstanceId {
        InstanceId { boot: "b".into(), listeners: BTreeSet::from_iter(inodes.iter().copied()) }
    }

    fn listening(inodes: &[u32]) -> Observation {
        Observation::Life(instance(inodes))
    }

    #[test]
    fn any_instance_is_accepted_before_the_first_command() {
        let recorded = RecordedState::default();
        for observation in [listening(&[1]), Observation::Hidden, Observation::Nobody] {
            assert_eq!(verdict(&recorded, &observation), Verdict::Known);
        }
        let dirty = RecordedState { haunted: true, ..recorded };
        assert!(matches!(verdict(&dirty, &listening(&[1])), Verdict::New(_)));
    }

    #[test]
    fn only_the_same_instance_is_accepted_after_the_first_command() {
        let recorded = RecordedState { life: Some(instance(&[1])), ..RecordedState::default() };
        assert_eq!(verdict(&recorded, &listening(&[1])), Verdict::Known);
        assert_eq!(verdict(&recorded, &Observation::Nobody), Verdict::Known);
        assert!(matches!(verdict(&recorded, &listening(&[2])), Verdict::New(_)));
        assert!(matches!(verdict(&recorded, &Observation::Hidden), Verdict::Hidden(_)));
    }

    #[test]
    fn a_partly_replaced_or_unidentified_instance_is_not_assumed_empty() {
        let recorded = RecordedState { life: Some(instance(&[1, 2])), ..RecordedState::default() };
        for current in [&[1][..], &[2, 3], &[1, 2, 3]] {
            assert!(matches!(verdict(&recorded, &listening(current)), Verdict::Alive(_)), "{current:?}");
        }
        let hidden = RecordedState { life: Some(InstanceId::unidentified()), ..RecordedState::default() };
        // It may be the same instance, and a container restart could never prove otherwise, so the pod must
        // be replaced.
        assert!(matches!(verdict(&hidden, &listening(&[1])), Verdict::Hidden(_)));
        let pending =
            PendingDelivery { position: Position(3), life: InstanceId::unidentified(), idempotent: false };
        let doubt = RecordedState { begun: Some(pending), ..RecordedState::default() };
        assert!(matches!(verdict(&doubt, &listening(&[1])), Verdict::Hidden(_)));
        let boot = InstanceId { boot: "c".into(), ..instance(&[1]) };
        assert!(matches!(verdict(&recorded, &Observation::Life(boot)), Verdict::New(_)));
    }

    #[test]
    fn an_unfinished_delivery_is_in_doubt_until_the_instance_is_replaced() {
        let pending =
            |idempotent| PendingDelivery { position: Position(3), life: instance(&[1]), idempotent };
        let recorded = RecordedState { begun: Some(pending(false)), ..RecordedState::default() };
        assert!(matches!(verdict(&recorded, &listening(&[1])), Verdict::Alive(_)));
        assert!(matches!(verdict(&recorded, &Observation::Nobody), Verdict::Gone(_)));
        assert!(matches!(verdict(&recorded, &listening(&[2])), Verdict::New(_)));
        let idempotent = RecordedState { begun: Some(pending(true)), ..RecordedState::default() };
        assert_eq!(verdict(&idempotent, &listening(&[1])), Verdict::Known);
        assert!(matches!(verdict(&idempotent, &listening(&[2])), Verdict::New(_)));
    }

    #[test]
    fn an_instance_that_holds_lost_entries_must_be_replaced() {
        let recorded = RecordedState {
            life: Some(instance(&[1])),
            lost: Some("lost".into()),
            ..RecordedState::default()
        };
        assert!(matches!(verdict(&recorded, &listening(&[1])), Verdict::Alive(_)));
        assert!(matches!(verdict(&recorded, &Observation::Nobody), Verdict::Gone(_)));
        assert!(matches!(verdict(&recorded, &listening(&[2])), Verdict::New(_)));
        let pending = PendingDelivery { position: Position(3), life: instance(&[1]), idempotent: true };
        let doubt = RecordedState { begun: Some(pending), ..recorded.clone() };
        assert!(matches!(verdict(&doubt, &listening(&[1])), Verdict::Alive(_)), "redelivery cannot fix it");
        assert!(matches!(verdict(&doubt, &listening(&[2])), Verdict::New(_)));
        let empty = RecordedState { life: None, ..recorded };
        assert_eq!(verdict(&empty, &listening(&[1])), Verdict::Known, "nothing was ever applied to it");
    }

    #[test]
    fn state_that_survives_a_container_restart_requires_eviction() {
        use CallsFor::{ContainerRestart, Eviction};
        let why = String::new;
        let requested = |verdict, restart| match plan_recovery(verdict, restart) {
            Recovery::Call(request, _) => Some(request),
            Recovery::GoOn | Recovery::Rebuild(_) | Recovery::Wait(_) => None,
        };
        for (verdict, container, pod) in [
            (Verdict::Known, None, None),
            (Verdict::New(why()), None, Some(Eviction)),
            (Verdict::Gone(why()), None, Some(Eviction)),
            (Verdict::Alive(why()), Some(ContainerRestart), Some(Eviction)),
            (Verdict::Hidden(why()), Some(Eviction), Some(Eviction)),
        ] {
            assert_eq!(requested(verdict.clone(), Restart::Container), container, "{verdict:?}");
            assert_eq!(requested(verdict.clone(), Restart::Pod), pod, "{verdict:?}");
        }
        assert_eq!(plan_recovery(Verdict::New(why()), Restart::Container), Recovery::Rebuild(why()));
    }
}
