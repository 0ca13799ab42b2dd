//! A resync makes one agent's state that of its whole class: the request, and what the agents report about it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::position::Position;

/// The last part of a request that waits for a release.
const RELEASE: &str = "release";
/// The maximum length of a pod's name or UID.
const MAX_NAME: usize = 253;

/// A request for a resync. Its text is `POD/UID/INSTANCE/ACTIVATION`, optionally followed by `/release`.
///
/// It names one run of one application, and one activation. It therefore cannot select a state that nobody has looked
/// at, and has no effect once a resync or a handover has completed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Resync {
    /// The name of the pod whose state is kept.
    pub pod: String,
    /// That pod's UID.
    pub uid: String,
    /// Identifies the run of its application. The agent reports it in its status.
    pub instance: u32,
    /// The [number](crate::rollout::Activation::number) of the class's current activation.
    pub activation: u32,
    /// Nothing happens until the next handover, which then takes this pod's state.
    pub with_release: bool,
}

impl fmt::Display for Resync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pod, uid, instance, activation, with_release } = self;
        write!(f, "{pod}/{uid}/{instance:08x}/{activation}")?;
        if *with_release { write!(f, "/{RELEASE}") } else { Ok(()) }
    }
}

/// The text is not that of a [`Resync`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected POD/UID/INSTANCE/ACTIVATION, optionally followed by /release")]
pub struct InvalidResync;

impl FromStr for Resync {
    type Err = InvalidResync;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Vec<&str> = text.trim().split('/').collect();
        let (&[pod, uid, instance, activation] | &[pod, uid, instance, activation, RELEASE]) =
            parts.as_slice()
        else {
            return Err(InvalidResync);
        };
        let is_name = |name: &str| {
            (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !is_name(pod) || !is_name(uid) {
            return Err(InvalidResync);
        }
        Ok(Self {
            pod: pod.into(),
            uid: uid.into(),
            instance: u32::from_str_radix(instance, 16).map_err(|_| InvalidResync)?,
            activation: activation.parse().map_err(|_| InvalidResync)?,
            with_release: parts.len() == 5,
        })
    }
}

/// Which of the other pods gives up its state to load the snapshot first. Each comes with whether it serves requests.
pub fn choose_verifier<'a>(pods: impl IntoIterator<Item = (&'a str, bool)>) -> Option<&'a str> {
    pods.into_iter().max_by_key(|(name, is_serving)| (!is_serving, *name)).map(|(name, _)| name)
}

/// A completed resync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Resynced {
    /// What was asked for.
    pub request: Resync,
    /// The class has the chosen agent's state, digest and outcomes up to this position.
    pub position: Position,
}

/// Why a request has not taken effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResyncFailure {
    /// What was asked for.
    pub request: Resync,
    /// A clause with the reason.
    pub why: String,
    /// How many attempts were aborted. 0 if the chosen agent refuses to begin one.
    pub count: u32,
    /// The log time of the last abort.
    pub time: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_survives_its_text() {
        for text in ["opa-0/5e1f-77/0000beef/0", "opa-0/5e1f-77/ffffffff/12/release"] {
            assert_eq!(format!(" {text}\n").parse::<Resync>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_request_needs_every_part() {
        for text in ["", "opa-0", "opa-0/uid/beef", "/uid/beef/0", "a/b/xyz/0", "a/b/1/-1", "a/b/1/0/later"] {
            assert_eq!(text.parse::<Resync>(), Err(InvalidResync), "{text}");
        }
    }
}
