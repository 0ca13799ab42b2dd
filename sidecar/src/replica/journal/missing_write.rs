//! Keeps an application instance's missing writes through a restart of the sidecar.

use serde::{Deserialize, Serialize};

use super::{Error, Journal, put};
use crate::app::instance::InstanceId;
use crate::replica::history::missing::MissingWrites;

const KEY: &str = "missing-writes";

#[derive(Debug, Serialize, Deserialize)]
enum Stored {
    V1 { instance: Option<InstanceId>, writes: MissingWrites },
}

impl Journal {
    pub(crate) fn save_missing_writes(
        &self,
        instance: Option<InstanceId>,
        writes: MissingWrites,
    ) -> Result<(), Error> {
        self.write(|batch| put(batch, KEY, &Stored::V1 { instance, writes }))
    }

    /// Leaves out those of any instance but the `current` one.
    pub(crate) fn missing_writes(&self, current: Option<&InstanceId>) -> Result<MissingWrites, Error> {
        Ok(match self.row(KEY)? {
            Some(Stored::V1 { instance, writes }) if instance.as_ref() == current => writes,
            _ => MissingWrites::default(),
        })
    }
}
