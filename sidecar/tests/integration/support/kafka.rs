//! An engine's topics on the test brokers.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use decree_kafka::{
    Admin, Connection, Header, NewRecord, NewTopic, Producer, ProducerSettings, PropagationWaiter, Reader,
    ReaderSettings, Record,
};
use decree_wire::control::Control;
use decree_wire::record::encode_control;
use decree_wire::settings::Settings;

/// Creates single-partition topics and writes the settings entry, as the operator does. Returns the topic ID.
pub(crate) fn provision(brokers: &str, topic: &str, settings: Settings) -> String {
    let record = encode_control(&Control::Settings(settings)).unwrap();
    let headers = record.headers.into_iter();
    let record = NewRecord {
        value: record.value,
        headers: headers.map(|(name, value)| Header { name, value }).collect(),
        ..NewRecord::default()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let connection = Connection::plain(brokers.split(','), "process-test");
        let admin = Admin::open(&connection, Duration::from_secs(10)).unwrap();
        let propagation = PropagationWaiter::open(&connection, Duration::from_secs(30)).unwrap();
        for name in [topic.to_owned(), format!("{topic}.heartbeats")] {
            let config = [
                ("message.timestamp.type", "LogAppendTime"),
                ("max.message.bytes", "20971520"),
                ("compression.type", "uncompressed"),
            ];
            let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            admin.create_topic(&name, &NewTopic { partitions: 1, replication: 1, config }).await.unwrap();
            propagation.wait_created(&name).await.unwrap();
        }
        let producer = Producer::open(&connection, &ProducerSettings::default()).unwrap();
        producer.send(topic, &record).await.unwrap();
        propagation.wait_created(topic).await.unwrap()
    })
}

/// The test brokers, as `HOST:PORT,…`.
pub(crate) fn bootstrap_servers() -> String {
    std::env::var("DECREE_KAFKA").expect("DECREE_KAFKA names the bootstrap servers")
}

/// Overwrites the first occurrence of `old` in the segment of a topic that has one replica.
pub(crate) fn overwrite_in_segment<const N: usize>(topic: &str, old: &[u8; N], new: &[u8; N]) {
    let disks = std::env::var("DECREE_KAFKA_DISKS").expect("DECREE_KAFKA_DISKS names a folder");
    let path = fs::read_dir(disks)
        .unwrap()
        .map(|disk| disk.unwrap().path().join(format!("{topic}-0/{:020}.log", 0)))
        .find(|path| path.exists())
        .unwrap();
    let position = fs::read(&path).unwrap().windows(N).position(|bytes| bytes == old).unwrap();
    File::options().write(true).open(path).unwrap().write_all_at(new, position as u64).unwrap();
}

/// The records that a `read_committed` consumer sees. `timeout` applies to each fetch.
pub(crate) async fn read_committed(connection: &Connection, topic: &str, timeout: Duration) -> Vec<Record> {
    let mut reader = Reader::open(connection, ReaderSettings::new(topic, 0, "decree-test")).unwrap();
    let mut all = Vec::new();
    loop {
        let fetched = reader.next(1000, 1 << 20, timeout).await.unwrap();
        let is_end = fetched.caught_up();
        all.extend(fetched.records);
        if is_end {
            return all;
        }
    }
}
