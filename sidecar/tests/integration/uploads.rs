//! Large request bodies, in sidecar processes.

use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::group::Durability;

use crate::support::client::request;
use crate::support::cpu;
use crate::support::member::Members;
use crate::wait::until;

#[test]
fn more_large_uploads_than_fit_in_memory_are_each_applied_once() {
    const SIZE: usize = 4_000_000;
    const CLIENTS: usize = 12;
    let _cpu = cpu::reserve();
    let group = Members::fixed(3, Durability::Quorum, |document| {
        let rule = Rule { methods: vec!["POST".into()], path_prefix: "/".into() };
        document.classes[0].mode = Mode::Replicate { rules: vec![rule], reads: Reads::Local };
        document.classes[0].proxy.max_body_bytes = Some(4 << 20);
    })
    .running();
    // Each member gets more than its budget for bodies, and the leader more than its budget for proposals.
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let proxy = group.all[client % 3].proxy();
            scope.spawn(move || {
                let body = "x".repeat(SIZE + client);
                let response = request(proxy, "POST", "/", &[], &body);
                assert_eq!(response.status, 200, "{:.300}", response.body);
            });
        }
    });
    for member in &group.all {
        until("the member has applied all", || member.application.received().len() >= CLIENTS);
        let mut sizes: Vec<_> = member.application.received().iter().map(String::len).collect();
        sizes.sort_unstable();
        assert_eq!(sizes, (SIZE..SIZE + CLIENTS).collect::<Vec<_>>());
    }
}
