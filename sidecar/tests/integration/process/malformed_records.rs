//! Malformed records on a real topic: two sidecars treat each the same way, stay within their memory limit
//! and lose no later entry.

use bytes::Bytes;
use decree_wire::record::Record;
use rdkafka::ClientConfig;
use rdkafka::error::KafkaResult;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::types::RDKafkaErrorCode;

use super::pod::Pod;
use crate::support::application::Application;
use crate::support::client::request;
use crate::support::corpus::corpus;
use crate::wait::until;

/// The container's limit is 128 MiB. A test build uses more memory than the release image.
const RESIDENT_KIB: u64 = 120 << 10;

/// Produces records with a plain Kafka client that has no effective size limit.
fn write(pod: &Pod, compression: &str, records: impl IntoIterator<Item = Record>) -> KafkaResult<()> {
    let (brokers, topic) = pod.topic();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", brokers).set("message.max.bytes", "100000000");
        config.set("compression.type", compression);
        let producer: FutureProducer = config.create().unwrap();
        for Record { value, headers } in records {
            let mut record = FutureRecord::<(), [u8]>::to(topic).partition(0);
            record.payload = value.as_deref();
            if !headers.is_empty() {
                let owned = OwnedHeaders::new_with_capacity(headers.len());
                let insert = |owned: OwnedHeaders, (key, value): &(String, Option<Bytes>)| {
                    owned.insert(Header { key, value: value.as_deref() })
                };
                record.headers = Some(headers.iter().fold(owned, insert));
            }
            producer.send(record, std::time::Duration::from_secs(30)).await.map_err(|(error, _)| error)?;
        }
        Ok(())
    })
}

fn large(size: usize) -> Record {
    Record { value: Some(Bytes::from(vec![b'l'; size])), headers: vec![] }
}

fn headers(count: usize) -> Record {
    Record { value: None, headers: vec![("x".to_owned(), None); count] }
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn all_agents_treat_malformed_records_alike_and_lose_no_later_entry() {
    let applications = [Application::start(), Application::start()];
    let mut first = Pod::new("odd", applications[0].port());
    let mut second = first.sibling(applications[1].port());
    first.start();
    first.until_ready();
    println!("resident at rest: {} KiB", first.resident_kib());
    write(&first, "none", corpus().into_iter().map(|(_, record)| record)).unwrap();
    // Records above the proposal limit, at the delivery limit and above it, and one with very many headers.
    write(&first, "none", [large(10 << 20), large(16 << 20), large(17 << 20), headers(100_000)]).unwrap();
    write(&first, "gzip", [large(1 << 20)]).unwrap();
    let refused = write(&first, "gzip", [large(60 << 20)]).map_err(|error| error.rdkafka_error_code());
    assert_eq!(
        refused,
        Err(Some(RDKafkaErrorCode::MessageSizeTooLarge)),
        "the limit applies to the uncompressed size"
    );
    let last = first.propose("last", "last");
    assert_eq!((last.status, last.body.as_str()), (200, "last taken"));
    second.start();
    second.until_ready();
    let replica = |pod: &Pod| request(pod.health(), "GET", "/status", &[], "").json()["replica"].clone();
    until("both agents are at the same position", || {
        let first = replica(&first);
        let second = replica(&second);
        first["position"] == second["position"] && first["lag"] == 0 && second["lag"] == 0
    });
    let [mut one, mut other] = [replica(&first), replica(&second)];
    // Retries depend on when the application was reachable, not on the records.
    for replica in [&mut one, &mut other] {
        replica["counts"]["retries"].take();
    }
    assert_eq!((&one["digest"], &one["counts"]), (&other["digest"], &other["counts"]));
    assert!(one["digest"]["hash"].is_string() && one["counts"]["void"].as_u64() > Some(20), "{one}");
    assert!(
        applications[0].received() == applications[1].received(),
        "both applications received the same commands"
    );
    let received = applications[0].received();
    for size in [10 << 20, 16 << 20] {
        assert_eq!(
            received.iter().filter(|body| body.len() == size).count(),
            1,
            "{size} bytes are delivered"
        );
    }
    assert!(!received.iter().any(|body| body.len() > 16 << 20));
    assert_eq!(received.last().map(String::as_str), Some("last"));
    for pod in [&first, &second] {
        let resident = pod.resident_kib();
        let peak = pod.peak_kib();
        println!("resident: {resident} KiB, at most {peak} KiB, counts {}", one["counts"]);
        assert!(resident < RESIDENT_KIB, "{resident} KiB");
    }
}
