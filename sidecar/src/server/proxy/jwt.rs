//! Verifies a client's bearer token before its request is ordered. Replicas and replays see only its subject.

use std::sync::Arc;

use decree_wire::heartbeat::Trouble;
use http::HeaderMap;
use parking_lot::Mutex;

use crate::config::credentials::LoadedJwt;

mod cache;
mod crypto;
mod jwk;
mod keys;
mod refusal;
mod report;
mod source;
mod token;

use cache::KeyCache;
pub use keys::KeySet;
use refusal::Refusal;
use report::Reporter;
use source::Source;
use token::Token;

#[derive(Debug, Default)]
pub(super) struct Verifier {
    /// The keys outlive any change of the configuration that keeps their source.
    cache: Mutex<Option<(Source, Arc<KeyCache>)>>,
    /// Separate, so that a flood of forged tokens cannot hide the reports on the issuer's own.
    signed: Reporter,
    unsigned: Reporter,
}

impl Verifier {
    /// Returns the subject of the request's token, or `None` if the class requires no token.
    pub(super) async fn check(
        &self,
        jwt: Option<&LoadedJwt>,
        headers: &HeaderMap,
    ) -> Result<Option<String>, Refusal> {
        let Some(jwt) = jwt else {
            *self.cache.lock() = None;
            return Ok(None);
        };
        let token = Token::parse(headers)?;
        let cache = self.cache_for(jwt);
        let verified = match cache.current().map(|keys| token.verify(&keys, &jwt.settings)) {
            None | Some(Err(Refusal::UnknownKey { .. })) => {
                let keys = cache.refresh().await.ok_or(Refusal::NoKeys)?;
                token.verify(&keys, &jwt.settings)
            }
            Some(verified) => verified,
        };
        verified.map(Some).inspect_err(|refusal| self.report(refusal))
    }

    /// Reports that no token can be verified. That depends only on the issuer, so a client cannot provoke it.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        self.cache.lock().as_ref().and_then(|(_, cache)| cache.trouble())
    }

    /// Logs what the client is not told.
    fn report(&self, refusal: &Refusal) {
        match refusal {
            Refusal::UnknownKey { diagnosis } => self.unsigned.warn(format!("refused a token: {diagnosis}")),
            Refusal::Claim { found, expected } => {
                self.signed.warn(format!("refused a token: it has {found}, but needs {expected}"));
            }
            _ => {}
        }
    }

    fn cache_for(&self, jwt: &LoadedJwt) -> Arc<KeyCache> {
        let mut current = self.cache.lock();
        current.take_if(|(source, _)| !source.matches(jwt));
        let (_, cache) = current.get_or_insert_with(|| {
            let source = Source::new(jwt);
            (source.clone(), Arc::new(KeyCache::start(move || source.clone().fetch())))
        });
        Arc::clone(cache)
    }
}
