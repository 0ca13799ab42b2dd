//! Remembers the GETs that only this process has made, because its caches were cold. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::direct_call::DirectCall;
use decree_wire::position::Position;
use tokio::time::Instant;
use url::Url;

use crate::protocol::call_request::RequestHash;

/// How long a call is reported.
const WARNING_TIME: Duration = Duration::from_secs(3600);
const MAX_ADDRESSES: usize = 32;

/// The last call to each address.
#[derive(Debug, Default)]
pub(super) struct ColdCalls(BTreeMap<String, (Instant, DirectCall)>);

impl ColdCalls {
    pub(super) fn report(&mut self, command: Position, request: &RequestHash) {
        let Some(url) = request.summary.as_ref().and_then(|summary| Url::parse(&summary.service).ok()) else {
            return;
        };
        let call = DirectCall {
            scheme: url.scheme().to_owned(),
            host: url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned(),
            port: url.port_or_known_default().unwrap_or_default(),
            route: format!("The command at position {command}"),
            is_cold: true,
            ..DirectCall::default()
        };
        if self.current().len() < MAX_ADDRESSES {
            self.0.insert(call.address(), (Instant::now(), call));
        }
    }

    pub(super) fn current(&mut self) -> Vec<DirectCall> {
        self.0.retain(|_, (time, _)| time.elapsed() < WARNING_TIME);
        self.0.values().map(|(_, call)| call.clone()).collect()
    }
}
