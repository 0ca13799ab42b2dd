//! A changed byte in a broker's segment never becomes a changed record, and is never passed without an error.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use decree_kafka::{Error, MultiReader, Reader, Start, TopicEvent, read_one};
use tokio::time::{Instant, timeout};

use crate::cluster::{TIMEOUT, TestCluster, read_all, values};

/// The size of a batch with one record, whose value is one digit.
const BATCH_BYTES: u64 = 69;
/// Positions in such a batch.
const VERSION: u64 = 16;
const CHECKSUM: u64 = 17;
const RECORD_COUNT: u64 = 60;
const VALUE: u64 = 67;

const VALUES: [&str; 3] = ["0", "1", "2"];
const WAIT: Duration = Duration::from_millis(200);

/// The only copy of a topic with one batch for each of [`VALUES`].
struct Segment {
    topic: String,
    file: File,
}

impl Segment {
    async fn create(kafka: &TestCluster, test: &str) -> Self {
        let topic = kafka.topic(test).await;
        kafka.fill(&topic, 0..VALUES.len()).await;
        let disks = std::env::var("DECREE_KAFKA_DISKS").expect("DECREE_KAFKA_DISKS names a folder");
        let path = fs::read_dir(disks)
            .expect("list the disks")
            .map(|disk| disk.expect("a disk").path().join(format!("{topic}-0/{:020}.log", 0)))
            .find(|path| path.exists())
            .expect("a broker has the segment");
        let file = File::options().read(true).write(true).open(path).expect("open the segment");
        assert_eq!(file.metadata().expect("its size").len(), VALUES.len() as u64 * BATCH_BYTES);
        Self { topic, file }
    }

    /// Inverts one bit, so a second call repairs the batch.
    fn flip(&self, batch: usize, field: u64) {
        let position = batch as u64 * BATCH_BYTES + field;
        let mut byte = [0];
        self.file.read_exact_at(&mut byte, position).expect("read the segment");
        self.file.write_all_at(&[byte[0] ^ 8], position).expect("write the segment");
    }
}

fn is_damage(error: &Error) -> bool {
    error.retryable() && error.to_string().contains("damaged record batch")
}

async fn read_until_error(reader: &mut Reader) -> (Vec<String>, Error) {
    let deadline = Instant::now() + TIMEOUT;
    let mut read = Vec::new();
    loop {
        assert!(Instant::now() < deadline, "no error after {read:?}");
        match reader.next(100, 1 << 20, WAIT).await {
            Ok(fetched) => {
                read.extend(values(&fetched.records));
                assert!(!fetched.caught_up(), "reached the end with {read:?}");
            }
            Err(error) => return (read, error),
        }
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_reader_stops_before_a_damaged_batch_until_it_is_repaired() {
    let kafka = TestCluster::new();
    let segment = Segment::create(&kafka, "damaged").await;
    let topic = &segment.topic;
    for (batch, field) in [(1, VALUE), (0, VALUE), (2, VALUE), (1, CHECKSUM), (1, RECORD_COUNT), (1, VERSION)]
    {
        let offset = batch as i64;
        segment.flip(batch, field);
        let mut reader = kafka.reader(topic, 0);
        let (read, error) = read_until_error(&mut reader).await;
        assert_eq!(read, VALUES[..batch], "byte {field}");
        assert!(is_damage(&error), "{error}");
        assert!(error.to_string().contains(&format!("{topic} at offset {offset}")), "{error}");
        assert_eq!(reader.next(100, 1 << 20, WAIT).await, Err(error));
        assert_eq!(reader.position(), offset);
        let single = read_one(&kafka.connection, topic, offset, TIMEOUT).await;
        assert!(single.as_ref().is_err_and(is_damage), "byte {field}: {single:?}");

        segment.flip(batch, field);
        reader.seek(offset).expect("seek");
        assert_eq!(values(&read_all(&mut reader).await.0), VALUES[batch..]);
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_multi_reader_reports_a_damaged_batch_and_continues_with_new_records() {
    let kafka = TestCluster::new();
    let segment = Segment::create(&kafka, "damaged-multi").await;
    segment.flip(1, VALUE);
    let reader = MultiReader::open(&kafka.connection, "listener", 64).expect("open");
    reader.add(&segment.topic, Start::Tail(3)).await.expect("add");
    let mut records = Vec::new();
    let mut errors = Vec::new();
    let reading = async {
        while records.len() < 2 {
            match reader.next(1, WAIT).await.expect("read").pop() {
                Some(TopicEvent::Record { record, .. }) => records.push(record),
                Some(TopicEvent::Failed { error, .. }) => errors.push(error),
                None if errors.is_empty() => {}
                None => kafka.fill(&segment.topic, [7]).await,
            }
        }
    };
    timeout(TIMEOUT, reading).await.expect("reading continues");
    assert_eq!(values(&records), ["0", "7"]);
    assert!(matches!(&errors[..], [error] if is_damage(error)), "{errors:?}");
    segment.flip(1, VALUE);
}
