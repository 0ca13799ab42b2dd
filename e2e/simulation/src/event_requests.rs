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
        let stalled_at =
            report.next_event.and_then(|number| Some((number, &feed.events.get(number as usize - 1)?.1)));
        let what = match stalled_at {
            _ if report.stopped => {
                feed.ask("resume {}");
                "subscriptions resumed"
            }
            Some((number, event)) if is_invalid(event) => {
                feed.passable.insert(event.cause);
                feed.ask(&format!("skip {{}} {number}"));
                "events skipped"
            }
            _ if resends => {
                feed.ask("resend {} all");
                "requests to resend"
            }
            _ => continue,
        };
        world.count(what);
    }
}
