//! Tests of replicas whose calls differ, from generator 8 on.

use tokio::time::Instant;

use super::*;
use crate::features::calls::difference::DIFFERENCE_TIMEOUT;
use crate::protocol::call_request::content::with_request;
use crate::protocol::call_request::summary::RequestSummary;

/// A call by `task`, with `user`'s credentials. The upstream responds with that name and the call's number.
#[derive(Clone, Copy)]
struct Call {
    line: &'static str,
    body: &'static str,
    task: &'static str,
    user: &'static str,
}

const PAY: Call =
    Call { line: "POST https://bank/pay", body: r#"{"amount": 80}"#, task: "handler", user: "ann" };
const PAY_MORE: Call = Call { body: r#"{"amount": 81}"#, ..PAY };
const NOTIFY: Call = Call { line: "POST https://mail/send", ..PAY };

fn get(line: &'static str) -> Call {
    Call { line, body: "", ..PAY }
}

impl Fixture {
    fn replica(&self, stored: Option<&Responses>) -> RecordedDelivery {
        let calls = Calls::new(Arc::new(self.log.clone()), "a-0".into(), "a".into(), BufferPool::default());
        let place = Place { incarnation: &Incarnation("i".into()), position: self.position, log_time: 0 };
        calls
            .begin(
                place,
                Recording { records_all: true, batches_notes: true, stored, ..Recording::default() },
            )
            .unwrap()
    }

    async fn send(&self, replica: &RecordedDelivery, call: Call) -> Result<Bytes, Error> {
        let hash =
            with_request(call.line, &[("authorization", call.user)], call.body, |request| RequestHash {
                summary: Some(RequestSummary::of(request, true)),
                may_go_direct: request.is_read(),
                ..RequestHash::of_task(request, call.task)
            });
        let upstream = async |key| {
            self.keys.lock().push(key);
            let body = format!("{} {}", call.user, self.calls()).into();
            sleep(Duration::from_secs(1)).await;
            RecordedResponse::whole(200, vec![], body)
        };
        replica.calls.call(&replica.command, hash, None, upstream).await.map(|response| response.body)
    }

    async fn stored(&self) -> Responses {
        self.record_outcome().await;
        self.replica(None).calls.lookahead.responses(self.position, CallSpan::Response).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_differing_replicas_only_one_calls_and_the_other_names_the_field() {
    let fixture = Fixture::new().await;
    let [first, second] = [(); 2].map(|()| fixture.replica(None));
    let winning = async {
        let paid = fixture.send(&first, PAY).await;
        sleep(Duration::from_secs(30)).await;
        let notified = fixture.send(&first, NOTIFY).await;
        fixture.record_outcome().await;
        (paid, notified)
    };
    let (won, lost) = tokio::join!(biased; winning, fixture.send(&second, PAY_MORE));
    assert_eq!((won, lost), ((Ok("ann 1".into()), Ok("ann 2".into())), Err(Error::NotRecorded)));
    assert_eq!(
        second.command.take_missing().unwrap().0,
        "the call POST https://bank/pay differs from the recorded one in the field /amount, so it got status 502"
    );
    assert_eq!(fixture.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn after_a_lost_caller_only_a_replica_with_the_same_calls_goes_on() {
    let fixture = Fixture::new().await;
    let [gone, equal, differing] = [(); 3].map(|()| fixture.replica(None));
    fixture.send(&gone, PAY).await.unwrap();
    let started = Instant::now();
    assert_eq!(fixture.send(&differing, PAY_MORE).await, Err(Error::NotRecorded));
    assert!(started.elapsed() >= DIFFERENCE_TIMEOUT);
    assert_eq!(fixture.send(&differing, NOTIFY).await, Err(Error::NotRecorded));
    assert_eq!(fixture.send(&equal, PAY).await, Ok("ann 1".into()));
    assert_eq!(fixture.send(&equal, NOTIFY).await, Ok("ann 2".into()));
}

#[tokio::test(start_paused = true)]
async fn equal_calls_belong_to_their_tasks_and_are_refused_if_one_task_overlaps_them() {
    let fixture = Fixture::new().await;
    let ann = Call { task: "1", ..PAY };
    let bob = Call { task: "2", user: "bob", ..PAY };
    let first = fixture.replica(None);
    let (for_ann, for_bob) = tokio::join!(biased; fixture.send(&first, ann), fixture.send(&first, bob));
    assert!(for_ann.as_ref().unwrap().starts_with(b"ann") && for_bob.as_ref().unwrap().starts_with(b"bob"));
    let second = fixture.replica(None);
    assert_eq!((fixture.send(&second, bob).await, fixture.send(&second, ann).await), (for_bob, for_ann));

    let overlapping = Call { user: "bob", ..NOTIFY };
    let (sent, refused) =
        tokio::join!(biased; fixture.send(&first, NOTIFY), fixture.send(&first, overlapping));
    assert_eq!((sent, refused, fixture.calls()), (Ok("ann 3".into()), Err(Error::Ambiguous), 3));
}

#[tokio::test(start_paused = true)]
async fn another_task_gets_a_response_only_if_one_task_can_have_made_its_call() {
    let fixture = Fixture::new().await;
    let first = fixture.replica(None);
    for call in [PAY, PAY, Call { task: "1", ..NOTIFY }, Call { task: "2", ..NOTIFY }] {
        fixture.send(&first, call).await.unwrap();
    }
    let renamed = |call| Call { task: "renamed", ..call };
    assert_eq!(fixture.send(&fixture.replica(None), renamed(PAY)).await, Ok("ann 1".into()));
    let stored = fixture.stored().await;
    for replay in [fixture.replica(None), fixture.replica(Some(&stored))] {
        assert_eq!(fixture.send(&replay, renamed(PAY)).await, Ok("ann 1".into()));
        assert_eq!(fixture.send(&replay, renamed(PAY)).await, Ok("ann 2".into()));
        assert_eq!(replay.command.take_missing(), None);
        assert_eq!(fixture.send(&replay, renamed(PAY)).await, Err(Error::NotRecorded));
        assert_eq!(fixture.send(&replay, renamed(NOTIFY)).await, Err(Error::NotRecorded));
    }
}

#[tokio::test(start_paused = true)]
async fn a_get_of_a_new_process_goes_direct_unless_it_takes_the_place_of_another() {
    let fixture = Fixture::new().await;
    let price = get("GET https://shop/price");
    let download = get("GET https://files/tokenizer");
    fixture.send(&fixture.replica(None), price).await.unwrap();
    let stored = fixture.stored().await;

    let cold = fixture.replica(Some(&stored));
    assert_eq!(fixture.send(&cold, download).await, Ok("ann 2".into()));
    assert_eq!(fixture.send(&cold, price).await, Ok("ann 1".into()));
    cold.finish();
    assert_eq!(cold.command.take_missing(), None);
    assert_eq!(cold.calls.cold_calls()[0].address(), "files:443");
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(cold.calls.cold_calls(), []);

    let edited = fixture.replica(None);
    let list = r#"{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}"#;
    assert_eq!(
        fixture.send(&edited, Call { line: "POST https://shop/mcp", body: list, ..PAY }).await,
        Ok("ann 3".into())
    );
    assert_eq!(edited.calls.cold_calls(), []);
    assert_eq!(fixture.send(&edited, get("GET https://shop/price?at=2")).await, Err(Error::NotRecorded));
    let moved = fixture.replica(None);
    fixture.send(&moved, download).await.unwrap();
    moved.finish();
    assert!(moved.command.take_missing().unwrap().0.contains("took the place of a recorded GET"));
}
