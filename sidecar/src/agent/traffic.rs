//! What the proxy has learned from clients' requests: writes that it refused, requests that were denied without their
//! credentials, and values that were enriched with a default.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::capture::CaptureSettings;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::shown::truncate;
use http::{Method, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

/// How long a warning lasts after the latest refused write, or after the first denied request.
const WARNING_TTL: Duration = Duration::from_secs(3600);
/// The shortest interval between log lines about `defaultJson`.
const DEFAULT_LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    unreplicated: Counter,
    warning: Mutex<Option<Warning>>,
    denial: Mutex<Option<Denial>>,
    /// Why the latest write's token could not be verified with any key, and when that was.
    token_keys: Mutex<Option<(Trouble, Instant)>>,
    defaults: Family<[(&'static str, String); 1], Counter>,
    default_logged: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct Warning {
    /// Names the first write, so that the engine's condition does not change with every further one.
    trouble: Trouble,
    latest: Instant,
    /// Each new configuration has another allocation.
    settings: Arc<CaptureSettings>,
}

/// The first request that the application denied after its credentials were dropped. Later ones are not reported,
/// because an application that relies on `replicate.authorize` may deny requests all the time.
#[derive(Debug)]
struct Denial {
    trouble: Trouble,
    time: Instant,
    dropped: Vec<String>,
}

impl Traffic {
    pub(crate) fn count_unmatched_write(&self) {
        self.unreplicated.inc();
    }

    /// Records a write that the configuration with these `settings` does not cover.
    pub(crate) fn refused_write(&self, message: &str, settings: Arc<CaptureSettings>) {
        let mut warning = self.warning(&settings);
        let warning = warning.get_or_insert_with(|| {
            tracing::warn!("{message}");
            let trouble = Trouble { reason: reason::WRITES_REFUSED.into(), message: message.into() };
            Warning { trouble, latest: Instant::now(), settings }
        });
        warning.latest = Instant::now();
    }

    /// Records that `defaultJson` took the place of an upstream's response.
    pub(crate) fn enriched_with_default(&self, upstream: &str, error: &impl Display) {
        self.defaults.get_or_create(&[("upstream", upstream.to_owned())]).inc();
        let mut logged = self.default_logged.lock();
        if logged.is_none_or(|time| time.elapsed() >= DEFAULT_LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!("enriching with defaultJson, because upstream {upstream} {error}");
        }
    }

    /// The warning about refused writes, given the current settings.
    pub(crate) fn trouble(&self, settings: &Arc<CaptureSettings>) -> Option<Trouble> {
        self.warning(settings).as_ref().map(|warning| warning.trouble.clone())
    }

    /// Locks the warning, and drops it if it has expired or the configuration has changed.
    fn warning(&self, settings: &Arc<CaptureSettings>) -> MutexGuard<'_, Option<Warning>> {
        let mut warning = self.warning.lock();
        warning.take_if(|warning| {
            !Arc::ptr_eq(&warning.settings, settings) || warning.latest.elapsed() >= WARNING_TTL
        });
        warning
    }

    /// Records that the application responded with `status` to a request that lacked the `dropped` headers.
    pub(crate) fn denied_without_credentials(
        &self,
        method: &Method,
        path: &str,
        status: StatusCode,
        dropped: &[String],
        settings: &CaptureSettings,
    ) {
        self.denial(settings).get_or_insert_with(|| {
            let names = dropped.join(", ");
            let message = format!(
                "{method} {} got status {}, and the application did not receive its credentials ({names}). \
                 If the application checks them itself, set agents[].replicate.storeHeaders: [{names}]. The log \
                 then holds these credentials.",
                truncate(path),
                status.as_u16()
            );
            tracing::warn!("{message}");
            let trouble = Trouble { reason: reason::CREDENTIALS_DROPPED.into(), message };
            Denial { trouble, time: Instant::now(), dropped: dropped.to_vec() }
        });
    }

    /// The warning about dropped credentials, given the current settings.
    pub(crate) fn credentials_trouble(&self, settings: &CaptureSettings) -> Option<Trouble> {
        let denial = self.denial(settings);
        denial
            .as_ref()
            .filter(|denial| denial.time.elapsed() < WARNING_TTL)
            .map(|denial| denial.trouble.clone())
    }

    /// Records the state of the keys that verify tokens, as a write has found it.
    pub(crate) fn set_token_keys_trouble(&self, trouble: Option<Trouble>) {
        *self.token_keys.lock() = trouble.map(|trouble| (trouble, Instant::now()));
    }

    pub(crate) fn token_keys_trouble(&self) -> Option<Trouble> {
        let (trouble, time) = self.token_keys.lock().clone()?;
        (time.elapsed() < WARNING_TTL).then_some(trouble)
    }

    /// Locks the denial, and forgets it if one of its headers is now stored.
    fn denial(&self, settings: &CaptureSettings) -> MutexGuard<'_, Option<Denial>> {
        let mut denial = self.denial.lock();
        denial.take_if(|denial| denial.dropped.iter().any(|name| settings.stores(name)));
        denial
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let help = "Enriched values for which defaultJson replaced an upstream's response";
        registry.register("decree_enrich_defaults", help, self.defaults.clone());
        let help = "Writes that were refused because they matched no replication rule";
        registry.register("decree_unreplicated_writes", help, self.unreplicated.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_warning_names_the_first_write_until_it_expires_or_the_configuration_changes() {
        let traffic = Traffic::default();
        let settings = Arc::new(CaptureSettings::default());
        traffic.refused_write("first", settings.clone());
        tokio::time::advance(WARNING_TTL / 2).await;
        traffic.refused_write("second", settings.clone());
        tokio::time::advance(WARNING_TTL / 2).await;
        assert_eq!(traffic.trouble(&settings).unwrap().message, "first");
        tokio::time::advance(WARNING_TTL / 2).await;
        assert_eq!(traffic.trouble(&settings), None);
        traffic.refused_write("third", settings);
        assert_eq!(traffic.trouble(&Arc::default()), None);
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_credentials_are_reported_once_until_they_are_stored() {
        let traffic = Traffic::default();
        let mut settings = CaptureSettings::default();
        let deny = |path, header: &str, settings: &CaptureSettings| {
            traffic.denied_without_credentials(
                &Method::POST,
                path,
                StatusCode::FORBIDDEN,
                &[header.into()],
                settings,
            );
            traffic.credentials_trouble(settings).map(|trouble| trouble.message)
        };
        let first = deny("/login", "cookie", &settings).unwrap();
        assert!(first.starts_with("POST /login got status 403") && first.contains("storeHeaders: [cookie]"));
        assert_eq!(deny("/other", "cookie", &settings), Some(first));
        tokio::time::advance(WARNING_TTL).await;
        assert_eq!(deny("/other", "cookie", &settings), None);
        settings.store_headers = vec!["Cookie".into()];
        assert!(deny("/api", "authorization", &settings).unwrap().starts_with("POST /api"));
        settings.store_headers.push("Authorization".into());
        assert_eq!(traffic.credentials_trouble(&settings), None);
    }
}
