//! The person who looks after the subscriptions, through the annotation for requests.

use crate::cluster::Cluster;
use crate::feed::is_invalid;

/// The probability that somebody asks in a tick to send the refused events again.
const RESEND_RATE: f64 = 0.02;

/// Does what a stalled subscription's message advises, and sometimes resends everything.
pub(crate) fn tick(cluster: &Cluster) {
    let sidecars = cluster.pods.iter().filter_map(|pod| pod.sidecar.as_ref());
    let reports: Vec<_> =
        sidecars.flat_map(|sidecar| sidecar.subscriptions()).filter(|report| report.sender).collect();
    let world = &mut *cluster.world.lock();
    for report in reports {
        let resends = world.injects(RESEND_RATE) && report.refused > 0;
        let Some(feed) = world.feeds.get_mut(report.name.as_str()) else { continue };
        let is_handled = feed.request.as_ref() == report.last_request.as_ref().map(|last| &last.request);
        if feed.route.receiver.is_some() || !is_handled {
            continue;
        }
        feed.is_resend_open = false;
        // The first conflict is left to the sender. Waiting a minute for each would outlast the run.
        let refuses_all =
            report.problem.as_ref().is_some_and(|problem| problem.contains("refuses every event"));
        let is_needless =
            |cause| feed.accepted.contains(&cause) && (refuses_all || feed.first_conflict != Some(cause));
        let stalled_at =
            report.next_event.and_then(|number| Some((number, &feed.events.get(number as usize - 1)?.1)));
        let what = match stalled_at {
            _ if report.stopped => {
                feed.ask("resume {}");
                "subscriptions resumed"
            }
            Some((number, event)) if is_invalid(event) || is_needless(event.cause) => {
                let cause = event.cause;
                feed.skip(number, cause);
                "events skipped"
            }
            _ if resends => {
                feed.resend_all();
                "requests to resend"
            }
            _ => continue,
        };
        world.count(what);
    }
}
