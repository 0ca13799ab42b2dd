//! What executing a plan has achieved.

use std::time::Duration;

use decree_crds::engine::status::TopicStatus;

use crate::model::conditions::Problem;

/// Requeue delay after recording a trim or deleting records, so that the next plan acts on the result.
const TRIM_DELAY: Duration = Duration::from_secs(1);

/// The result of executing a plan.
#[derive(Debug, Default)]
pub struct Applied {
    /// Actions that failed.
    pub problems: Vec<Problem>,
    /// The log topic, if this round created it.
    pub made: Option<TopicStatus>,
    /// Whether topics or the log changed and must be fetched again.
    pub look_again: bool,
    /// Reason and message of each Event to publish.
    pub told: Vec<(&'static str, String)>,
    /// What the engine is waiting for.
    pub waiting: Option<&'static str>,
    /// A requeue delay, if one shorter than the default is needed.
    pub again: Option<Duration>,
}

impl Applied {
    pub(crate) fn requeue_after_trim(&mut self) {
        self.again = Some(self.again.map_or(TRIM_DELAY, |delay| delay.min(TRIM_DELAY)));
    }
}
