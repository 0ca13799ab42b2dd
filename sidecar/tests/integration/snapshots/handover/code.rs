//! With no strategy, only the code that applied the commands replays them.

use decree_wire::code::{CODE_VARIABLE, Code, CodeSettings};

use super::*;
use crate::wait::until_some;

fn code(image: &str, log_level: &str) -> Code {
    let parts = [("image", image), ("variable LOG_LEVEL", log_level)];
    Code { parts: parts.map(|(part, hash)| (part.to_owned(), hash.to_owned())).into(), template: None }
}

fn settings(recorded: Option<Code>) -> CodeSettings {
    CodeSettings { recorded, ignore: vec!["LOG_LEVEL".into()], every_revision: false }
}

impl Stores {
    fn set_code(&mut self, n: usize, revision: &str, code: &Code) {
        self.members.all[n].environment =
            vec![(REVISION_VARIABLE, revision.into()), (CODE_VARIABLE, json!(code).to_string())];
    }

    fn set_gate(&self, accepted: &[String]) {
        let gate = json!({"settings": settings(Some(code("v1", "info"))), "accepted": accepted});
        self.members.extend("codeGates", json!({"a": gate}));
    }
}

fn gated() -> Stores {
    let mut stores = Stores::new(3, |_| {});
    stores.set_gate(&[]);
    for n in 0..3 {
        stores.set_code(n, "old", &code("v1", "info"));
    }
    stores.running()
}

#[test]
fn other_code_applies_nothing_until_it_is_accepted() {
    let mut stores = gated();
    stores.write(3);
    let new = code("v2", "debug");
    stores.set_code(NEW, "new", &new);
    stores.replace(NEW);
    until("the new code waits", || stores.has_trouble(NEW, "CodeChanged"));
    stores.write(3);
    let message = stores.members.all[NEW].trouble("CodeChanged").unwrap();
    assert!(
        message.contains("(image)") && message.contains(&format!("accept-code={}", new.name())),
        "{message}"
    );
    assert_eq!((stores.is_ready(NEW), stores.rollout(NEW)["role"].as_str()), (false, Some("Standby")));
    assert_eq!(request(stores.proxy(NEW), "POST", "/data/a", &[], "x").status, 503);
    assert_eq!(stores.app(NEW).state.commands.load(SeqCst), 0);

    stores.set_gate(&[new.name()]);
    stores.until_equal();
    until("the accepted code serves", || stores.is_ready(NEW) && !stores.has_trouble(NEW, "CodeChanged"));
}

#[test]
fn other_code_waits_on_an_old_disk_and_the_old_code_then_resumes_from_it() {
    let mut stores = gated();
    stores.write(3);
    stores.until_equal();
    let restart_as = |stores: &mut Stores, code: &Code| {
        stores.members.all[NEW].kill();
        stores.set_code(NEW, "any", code);
        stores.restart_app(NEW);
        stores.members.all[NEW].start();
    };
    restart_as(&mut stores, &code("v2", "info"));
    until("the new code waits", || stores.has_trouble(NEW, "CodeChanged"));
    stores.write(3);
    assert_eq!(stores.app(NEW).state.commands.load(SeqCst), 0);

    restart_as(&mut stores, &code("v1", "debug"));
    stores.until_equal();
}

#[test]
fn any_code_may_start_before_the_first_command() {
    let mut stores = gated();
    stores.set_code(NEW, "new", &code("v2", "info"));
    stores.replace(NEW);
    until("the new code serves", || stores.is_ready(NEW));
    stores.write(3);
    stores.until_equal();
}

fn handing_over() -> Stores {
    let mut stores = prepare(|document| {
        let class = static_group(document).settings.classes.get_mut("a").unwrap();
        class.extensions.code = Some(Box::new(settings(None)));
    });
    for n in 0..3 {
        stores.set_code(n, "old", &code("v1", "info"));
    }
    stores.claimed()
}

#[test]
fn without_a_final_snapshot_other_code_halts_although_its_responses_are_equal() {
    let mut stores = handing_over();
    let position = stores.send(0, "POST", "a", "a", "x").position();
    stores.expected.insert("a".into(), "x".into());
    until_noted(&stores.members.all[0], "agreement", position);
    for n in 0..3 {
        stores.set_code(n, "new", &code("v2", "info"));
    }
    stores.members.kill();
    stores.want("new", 2);
    stores.restart_pods();
    let message = until_some("a member halts", || {
        stores.heal();
        stores.members.all.iter().find_map(|member| member.trouble("HistoryMismatch"))
    });
    assert!(
        message.contains("their responses are equal") && !(0..3).any(|n| stores.is_ready(n)),
        "{message}"
    );

    let accepted: u64 = message.rsplit('=').next().unwrap().parse().unwrap();
    stores.members.extend("acceptReplay", json!(accepted));
    stores.until_equal();
}

#[test]
fn a_restart_only_renames_the_revision_and_other_code_takes_over() {
    let mut stores = handing_over();
    stores.write(3);

    stores.want("restarted", 2);
    stores.set_code(NEW, "restarted", &code("v1", "debug"));
    stores.replace(NEW);
    until("the revision has its new name", || {
        (0..3).all(|n| stores.rollout(n)["active"]["revision"] == "restarted" && stores.is_ready(n))
    });
    stores.write(3);
    stores.until_equal();
    for n in 0..3 {
        let report = stores.rollout(n);
        assert_eq!((report["role"].as_str(), report["active"]["number"].as_u64()), (Some("Active"), Some(0)));
    }

    stores.set_code(NEW, "new", &code("v2", "debug"));
    stores.replace(NEW);
    until("the new code is on standby", || stores.has_trouble(NEW, "AwaitingHandover"));
    stores.want("new", 3);
    stores.until_handed_over();
    assert_eq!(stores.app(NEW).state.commands.load(SeqCst), 0, "the new code replays nothing");
    assert_eq!(stores.app(NEW).data(), stores.expected);

    for n in 0..NEW {
        stores.set_code(n, "new-restarted", &code("v2", "info"));
        stores.replace(n);
        until("the member serves", || stores.is_ready(n) && stores.rollout(n)["role"] == "Active");
    }
    stores.write(3);
    stores.until_equal();
}
