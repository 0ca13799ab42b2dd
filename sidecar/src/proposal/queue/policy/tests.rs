//! Traffic patterns against a model of an engine. Unless a test says otherwise, it applies ten commands a second.

mod model;

use model::{Client, Model, Report};

use super::*;

/// Clients that arrive at `rate` a second, spread over `pods`.
fn steady(rate: u64, seconds: u64, pods: usize) -> impl Iterator<Item = Client> {
    (0..rate * seconds).map(move |n| Client {
        start: n * 1000 / rate,
        pod: n as usize % pods,
        ..Client::default()
    })
}

fn burst(count: u64, pods: usize) -> impl Iterator<Item = Client> {
    steady(count, 1, pods).map(|client| Client { start: 0, ..client })
}

fn impatient(client: Client) -> Client {
    Client { patience: Some(5000), ..client }
}

fn looping(client: Client) -> Client {
    Client { repeats: 3, ..client }
}

fn with_keys(clients: impl Iterator<Item = Client>, keys: u64) -> impl Iterator<Item = Client> {
    clients.zip(0..).map(move |(client, n)| Client { key: Some(n % keys), ..client })
}

#[track_caller]
fn assert_unharmed(report: &Report) {
    assert_eq!((report.failed.len(), report.shed, report.warned), (0, 0, false));
}

#[track_caller]
fn assert_copes(report: &Report, results: usize, end: u64) {
    let served = report.served.len();
    assert!(served >= results && report.end <= end, "{served} results until {}", report.end);
    assert!(report.warned);
}

#[test]
fn a_spike_yields_results_and_ends_with_its_traffic() {
    for pods in [1, 3, 5] {
        assert_copes(&Model::default().run(steady(100, 20, pods).map(impatient)), 160, 24_000);
    }
}

#[test]
fn a_spike_with_few_or_many_keys_ends_with_its_traffic() {
    let model = Model { concurrency: 4, ..Model::default() };
    for keys in [4, 20, u64::MAX] {
        assert_copes(&model.run(with_keys(steady(400, 20, 3).map(impatient), keys)), 640, 25_000);
    }
}

#[test]
fn a_lasting_overload_of_any_size_uses_most_of_the_capacity() {
    for rate in [12, 20, 50, 100] {
        assert_copes(&Model::default().run(steady(rate, 120, 3).map(impatient)), 960, 127_000);
    }
}

#[test]
fn clients_that_never_leave_are_shed_by_their_deadline() {
    let stated = steady(100, 20, 3).map(|client| Client { wait: Some(5000), ..client });
    assert_copes(&Model::default().run(stated), 160, 26_000);
    assert_copes(&Model::default().run(steady(50, 120, 3)), 1200, 151_000);
}

#[test]
fn retries_do_not_prolong_a_burst() {
    let clients = burst(150, 3).chain(steady(5, 80, 3));
    let report = Model::default().run(clients.map(|client| Client { retries: 2, ..impatient(client) }));
    assert!(report.failed.iter().all(|client| client.start < 20_000));
    assert!(report.served.iter().all(|client| client.start < 30_000 || client.retries == 2));
}

#[test]
fn requests_are_served_in_order_of_arrival() {
    let report = Model::default().run(steady(100, 20, 1).map(impatient));
    assert!(report.shed > 0 && report.served.is_sorted_by_key(|client| client.start));
}

#[test]
fn a_closed_loop_of_256_clients_loses_nothing() {
    for pods in [1, 3] {
        let report = Model::default().run(burst(256, pods).map(looping));
        assert_unharmed(&report);
        assert_eq!(report.end, 50 + 4 * 256 * 100, "the application is never idle");
    }
    let model = Model { concurrency: 4, delivery: 400, ..Model::default() };
    for keys in [4, 64, 256] {
        assert_unharmed(&model.run(with_keys(burst(256, 3).map(looping), keys)));
    }
}

#[test]
fn a_pod_with_most_of_the_clients_gets_most_of_the_capacity() {
    let few = burst(10, 1).map(|client| Client { pod: 1, repeats: 20, ..client });
    assert_unharmed(&Model::default().run(burst(246, 1).map(looping).chain(few)));
}

#[test]
fn a_burst_that_fits_its_wait_loses_nothing() {
    assert_unharmed(&Model::default().run(burst(299, 3)));
    assert_unharmed(&Model::default().run(burst(49, 3).map(impatient)));
}

#[test]
fn a_burst_is_not_judged_by_the_clients_of_an_earlier_spike() {
    let later = burst(250, 3).map(|client| Client { start: 25_000, ..client });
    let report = Model::default().run(steady(100, 20, 3).map(impatient).chain(later));
    assert!(report.failed.iter().all(|client| client.patience.is_some()));
}

#[test]
fn patient_clients_are_not_shed_because_others_leave() {
    let hasty = burst(60, 1).chain(steady(3, 60, 1)).map(|client| Client { patience: Some(1000), ..client });
    let report = Model::default().run(burst(200, 1).map(looping).chain(hasty));
    assert_eq!(report.failed.iter().filter(|client| client.patience.is_none()).count(), 0);
}

#[test]
fn a_client_that_states_a_long_wait_is_served_during_a_spike() {
    let stated = steady(1, 20, 3).map(|client| Client { wait: Some(60_000), ..client });
    let report = Model::default().run(steady(100, 20, 3).map(impatient).chain(stated));
    assert!(report.failed.iter().all(|client| client.wait.is_none()));
}

#[test]
fn conversations_of_a_minute_lose_nothing() {
    let waiting = |client| Client { wait: Some(300_000), ..client };
    let model = Model { delivery: 60_000, ..Model::default() };
    assert_unharmed(&model.run(burst(4, 1).map(waiting)));
    let model = Model { concurrency: 8, ..model };
    assert_unharmed(&model.run(with_keys(burst(32, 1).map(waiting), 32)));
}

#[test]
fn batches_stay_full() {
    let report = Model { batch: 100, delivery: 2000, ..Model::default() }.run(burst(500, 1));
    assert_unharmed(&report);
    assert_eq!(report.end, 50 + 5 * 2000);
}

#[test]
fn distant_members_leave_the_application_idle_only_while_the_window_grows() {
    let report = Model { commit: 400, delivery: 50, ..Model::default() }.run(burst(256, 1).map(looping));
    assert_unharmed(&report);
    // The windows of 2, 4 and 8 commands leave gaps of 350, 250 and 50 ms.
    assert_eq!(report.end, 400 + 650 + 4 * 256 * 50);
}

#[test]
fn a_burst_of_slow_commands_after_cheap_ones_ends_with_its_traffic() {
    let model = Model { delivery: 1000, earlier_delivery: Some(2), ..Model::default() };
    let report = model.run(steady(90, 1, 3).map(impatient));
    assert!(report.end <= 15_000, "{}", report.end);
}

#[test]
fn a_pause_is_not_overload() {
    let model = Model { pause: 2000..22_000, ..Model::default() };
    let report = model.run(steady(8, 40, 3));
    assert!(report.queued > 0);
    assert_unharmed(&report);
    let report = model.run(steady(8, 15, 3).map(impatient));
    assert_eq!((report.shed, report.warned), (0, false), "even if clients leave");
}

#[test]
fn an_idle_key_is_served_at_once_beside_overloaded_ones() {
    let model = Model { concurrency: 4, ..Model::default() };
    let others = |patience| {
        steady(2, 20, 1).map(move |client| Client { key: Some(100 + client.start), patience, ..client })
    };
    for (hot_keys, patience) in [(1, 200), (40, 3000)] {
        let flood = with_keys(steady(200, 20, 1).map(impatient), hot_keys);
        let report = model.run(flood.chain(others(Some(patience))));
        assert!(report.warned && report.failed.iter().all(|client| client.key < Some(100)), "{hot_keys}");
    }
}

#[test]
fn requests_that_need_not_wait_displace_the_newest_ones_of_the_fullest_key() {
    let capacity = Capacity { delivery: Duration::from_secs(1), batch: 1, concurrency: 8, is_working: true };
    let now = Instant::now();
    let mut policy = Policy::default();
    let arrive = |policy: &mut Policy<u64>, key| {
        let request =
            Request { key: Some(key), limit: Duration::MAX, has_default_wait: true, is_enriched: false };
        policy.arrive(request, capacity, now)
    };
    let hot: Vec<_> = (0..8).map(|_| arrive(&mut policy, 0)).collect();
    let warm: Vec<_> = (0..3).map(|_| arrive(&mut policy, 1)).collect();
    assert_eq!(policy.displace(11), None);
    for (key, displaced) in [(2, hot[7]), (2, hot[6]), (3, hot[5])] {
        assert!(policy.admits_when_full(Some(key), capacity, now));
        arrive(&mut policy, key);
        assert_eq!(policy.displace(11), Some(displaced));
    }
    assert!(policy.is_waiting(warm[2]));
    assert!((0..3).all(|key| !policy.admits_when_full(Some(key), capacity, now)));
}

#[test]
fn a_backlog_from_a_producer_does_not_starve_waiting_clients() {
    let produced = burst(150, 1).chain(steady(5, 120, 1)).map(|client| client.start).collect();
    assert_unharmed(&Model { produced, ..Model::default() }.run(steady(5, 120, 3)));
}
