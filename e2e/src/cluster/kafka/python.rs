//! Runs kafka-python programs against the brokers.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::TestCluster;
use crate::parts::Parts;
use crate::parts::progress::Progress;
use crate::util::command::finish;

impl TestCluster {
    /// Runs a Python program to completion and returns its output. The program can `import kafka`, and its
    /// first argument is the list of bootstrap servers.
    pub(crate) fn kafka_python(
        &self,
        program: &str,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<String> {
        let parts = Parts::locate()?;
        parts.ensure_kafka_python(&Progress::new())?;
        let mut command = self.command_inside("python3");
        command.env("PYTHONPATH", &parts.kafka_python).args(["-c", program]);
        command.arg(self.kafka_bootstrap()).args(arguments);
        let output = finish("the Python Kafka client", &mut command, "", timeout)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        ensure!(
            output.status.success(),
            "the Python Kafka client failed ({}): {}{}",
            output.status,
            text(&output.stdout),
            text(&output.stderr)
        );
        Ok(text(&output.stdout))
    }
}
