//! Reports where the copies' files differ. The sidecars name the files and tables, and this finds the rows and the cause.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use decree_operator::model::reasons::Group;
use decree_sidecar::inspect::{RowDifference, first_row_difference};
use decree_wire::file_state::{self, Part};
use tokio::sync::watch;
use tokio::time::sleep;

use super::advice::quoted_flag;
use super::report::Reports;
use super::sample;
use super::state::{Copies, first_difference, state_of};
use crate::client::sidecar::status::Status;
use crate::dev::agent::Agent;
use crate::dev::class::Statuses;
use crate::dev::configuration::Launch;
use crate::dev::console::{Compared, Topic, announce, recap};
use crate::dev::overrides::STATE_CHECK_INTERVAL;

mod sides;
mod values;
mod writing_reads;

use sides::Sides;

/// Limits on the parts in one run, and on those whose rows one report shows.
const MAX_REPORTED_PARTS: usize = 20;
const MAX_PARTS: usize = 5;
const MAX_COLUMNS: usize = 6;
/// How often to look for a moment at which both copies are at the same position.
const ROW_ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// At the default interval, a state check's result reaches the comparison within this time.
const CHECK_DELAY: Duration = Duration::from_secs(3);

const H2_ADVICE: &str = "A snapshot lacks what H2 holds in memory. Give its sequences and identity columns NO CACHE, and \
    Hibernate's generators allocationSize = 1. Without generator 5 of the Java hook, also add WRITE_DELAY=0 to its URL.";
const FIRST_START_ADVICE: &str = "The files differed at the first check. If the application creates secrets, seed rows \
    or timestamps at its first start, let one copy do that, with rollout.initialState: FirstPod:\n  --first-pod --reset";
const EVERY_START_ADVICE: &str = "The files differed at the first check, although the copies began with the same ones. \
    If the application's start writes that data, let it write only what is missing, or move the write into a command.";

/// What is known about the copies before they differed.
#[derive(Clone, Copy, Debug)]
enum Past {
    /// They were last known to be equal at this time.
    Equal(SystemTime),
    /// They have differed since their first check.
    NeverEqual { has_commands: bool, shared_start: bool },
    /// The replay check has not watched them.
    Unknown,
}

/// Reports the parts that differ. Unless `is_continuous`, it returns after the first report.
pub(super) async fn run(
    agents: &[Agent],
    launch: &Launch,
    mut statuses: watch::Receiver<Statuses>,
    reports: &Reports,
    is_continuous: bool,
) {
    let pointers = &launch.settings.extensions.unhashed();
    let mut last_equal = None;
    let mut handled = None;
    // Each reported part, and how often to look again for a row that differs. A later command can make them equal.
    let mut reported: BTreeMap<Part, u32> = BTreeMap::new();
    // The first hashes of a run may precede the settings entry with its pointers.
    let mut awaits_settings = !pointers.is_empty();
    while reported.len() < MAX_REPORTED_PARTS {
        let hashes = |copies: &Copies<'_>| copies.each_ref().map(|(_, state)| state.hash.clone());
        let is_new = |all: &Statuses| {
            report_uncompared(all, reports);
            if are_equal(all) {
                last_equal = Some(SystemTime::now() - added_delay(launch, all));
            }
            first_difference(agents, all).is_some_and(|copies| Some(hashes(&copies)) != handled)
        };
        let found = statuses.wait_for(is_new).await.ok();
        let found = found.and_then(|all| Some((first_difference(agents, &all)?, has_commands(&all))));
        let Some((copies, has_commands)) = found else { return };
        if last_equal.is_none() && std::mem::take(&mut awaits_settings) {
            sleep(CHECK_DELAY).await;
            continue;
        }
        let is_first = handled.is_none();
        let [left, right] = handled.insert(hashes(&copies));
        let pair = copies.each_ref().map(|(agent, _)| *agent);
        let (known, new): (Vec<_>, Vec<_>) = file_state::differing_parts(&[left, right])
            .into_iter()
            .partition(|part| reported.contains_key(part));
        for part in known {
            let Some(attempts @ 1..) = reported.get_mut(&part) else { continue };
            *attempts -= 1;
            if let Some(row) = find_row(pair, &part, pointers).await {
                *attempts = 0;
                announce(&format!(
                    "{} and {} differ again:\n{}",
                    pair[0].name,
                    pair[1].name,
                    describe_row(&part, &row, pair)
                ));
                advise_ignoring(ignored_by(&part, Some(&row)), reports);
            }
        }
        if is_first || !new.is_empty() {
            let mut rows = Vec::new();
            for part in new.iter().take(MAX_PARTS) {
                rows.push((part, find_row(pair, part, pointers).await));
            }
            let title =
                format!("{} and {} differ in {}", pair[0].name, pair[1].name, file_state::describe(&new));
            let details = rows.iter().filter_map(|(part, row)| Some(describe_row(part, row.as_ref()?, pair)));
            let details: String = details.map(|lines| format!("\n{lines}")).collect();
            let position = copies[0].1.position.0;
            let sides = Sides::find(agents, pair, &new, &mut statuses, CHECK_DELAY).await;
            reports.announce_difference(
                Compared::StateChecks,
                &format!("DIVERGED at position {position}: {title}{details}"),
            );
            let shared_start = pair.iter().any(|agent| agent.restored.get().is_some());
            let past = match last_equal {
                Some(time) => Past::Equal(time - CHECK_DELAY),
                None if is_continuous => Past::NeverEqual { has_commands, shared_start },
                None => Past::Unknown,
            };
            explain(&sides, position, &rows, past, reports);
            reported.extend(new.iter().map(|part| (part.clone(), 0)));
            reported.extend(
                rows.iter().filter(|(_, row)| row.is_none()).map(|(part, _)| ((*part).clone(), ROW_ATTEMPTS)),
            );
        }
        if !is_continuous {
            return;
        }
    }
}

/// How much older a result can be than at the default interval.
fn added_delay(launch: &Launch, statuses: &Statuses) -> Duration {
    let paced = statuses.iter().flatten().filter_map(|status| status.paced.check_ms);
    let interval_ms = paced.chain(launch.file_check_ms).max().unwrap_or(0);
    Duration::from_millis(interval_ms).saturating_sub(STATE_CHECK_INTERVAL)
}

/// Whether several agents have checked their state, and all with the same result.
fn are_equal(statuses: &Statuses) -> bool {
    let hashes: Vec<_> = statuses.iter().filter_map(state_of).map(|state| &state.hash).collect();
    hashes.len() > 1 && hashes.iter().all(|hash| *hash == hashes[0])
}

fn has_commands(statuses: &Statuses) -> bool {
    statuses.iter().flatten().any(Status::has_applied_commands)
}

fn report_uncompared(statuses: &Statuses, reports: &Reports) {
    for store in statuses.iter().flatten().flat_map(Status::uncompared_files) {
        let advice = format!(
            "{store} is not compared, because such files differ even if their data is equal. To compare that data, pass \
             --state-check with a path that returns it."
        );
        let advice = reports.for_class(&advice);
        recap().add(Group::Advice, Topic::Run, &advice);
        reports.note(advice);
        if store.ends_with("(H2)") {
            reports.note(H2_ADVICE.into());
        }
    }
}

/// Names the likeliest cause.
fn explain(
    sides: &Sides<'_>,
    position: u64,
    rows: &[(&Part, Option<RowDifference>)],
    past: Past,
    reports: &Reports,
) {
    let parts: Vec<&Part> = rows.iter().map(|(part, _)| *part).collect();
    let mut pointers: Vec<String> =
        rows.iter().flat_map(|(part, row)| ignored_by(part, row.as_ref())).collect();
    let roots = sides.pair.map(Agent::files_dir);
    let finding = sides.finding(position, values::differences(&roots, rows));
    let since = if let Past::Equal(time) = past { time } else { SystemTime::UNIX_EPOCH };
    if reports.is_evident(&finding.differences) {
        reports.explain_files(&finding);
    } else if let Some(advice) = writing_reads::blame(sides, &parts, since) {
        announce(&reports.for_class(&advice));
    } else if let Past::NeverEqual { has_commands, shared_start } = past {
        reports.suspect_call();
        announce(&reports.for_class(if shared_start { EVERY_START_ADVICE } else { FIRST_START_ADVICE }));
        if has_commands {
            reports.explain_files(&finding);
        } else if !shared_start {
            // A database has what the first start created. Another file may be a log.
            pointers =
                parts.iter().filter(|part| part.table.is_none()).map(|part| part.pointer(None)).collect();
        }
    } else {
        reports.explain_files(&finding);
        if matches!(past, Past::Equal(_)) {
            announce(&writing_reads::list_candidates(sides, since));
        }
    }
    if let Some(part) = parts.iter().find(|part| values::is_opaque(&roots, part)) {
        announce(&reports.for_class(&format!(
            "Only the bytes of {part} can be compared. Those can differ although the data is equal, as in an encrypted \
             database, a pickle or a vector index. To compare the data, pass --state-check with a path that returns it."
        )));
    }
    advise_ignoring(pointers, reports);
}

/// The pointers that would leave a difference out.
fn ignored_by(part: &Part, row: Option<&RowDifference>) -> Vec<String> {
    match row.filter(|row| values::is_paired(row)) {
        Some(row) => row.columns.iter().take(MAX_COLUMNS).map(|(name, _)| part.pointer(Some(name))).collect(),
        None => vec![part.pointer(None)],
    }
}

/// The flags are within the sentence, so that the corrected command line does not have them.
fn advise_ignoring(pointers: Vec<String>, reports: &Reports) {
    let flags: Vec<_> =
        pointers.into_iter().filter_map(|pointer| quoted_flag("--state-check-ignore", &pointer)).collect();
    if !flags.is_empty() {
        let advice = format!("Only if that data is not state, leave it out with {}", flags.join(" "));
        announce(&reports.for_class(&advice));
    }
}

/// Compares a table while neither copy applies a command.
async fn find_row(agents: [&Agent; 2], part: &Part, pointers: &[String]) -> Option<RowDifference> {
    part.table.as_ref()?;
    let position = async || {
        let (left, right) = tokio::join!(sample::barrier(agents[0]), sample::barrier(agents[1]));
        left.ok().filter(|left| right.is_ok_and(|right| *left == right))
    };
    for _ in 0..ROW_ATTEMPTS {
        let before = position().await;
        let roots = agents.map(Agent::files_dir);
        let part = part.clone();
        let pointers = pointers.to_vec();
        let compare = move || first_row_difference([&roots[0], &roots[1]], &part, &pointers);
        let found = tokio::task::spawn_blocking(compare).await.ok()?.ok()?;
        if before.is_some() && position().await == before {
            return found;
        }
        sleep(RETRY_DELAY).await;
    }
    None
}

fn describe_row(part: &Part, row: &RowDifference, agents: [&Agent; 2]) -> String {
    let subject = if row.key.is_empty() { "a row".into() } else { format!("the row with {}", row.key) };
    let holder =
        row.columns.first().and_then(|(_, values)| Some(1 - values.iter().position(Option::is_none)?));
    let mut lines = Vec::new();
    if let [left, right] = row.counts
        && left != right
    {
        lines.push(format!(
            "  {part} has {left} rows in {}, and {right} in {}",
            agents[0].name, agents[1].name
        ));
    }
    lines.push(match holder {
        Some(index) => format!("  {part}: only {} has {subject}", agents[index].name),
        None => format!("  {part}, {subject}:"),
    });
    for (name, values) in row.columns.iter().take(MAX_COLUMNS) {
        let values: Vec<&str> = values.iter().flatten().map(String::as_str).collect();
        lines.push(format!("    {name}: {}", values.join(" | ")));
    }
    lines.join("\n")
}
