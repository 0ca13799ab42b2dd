//! Resolves member addresses from the Raft configuration, with overrides from the operator or a static list.
//!
//! Overrides are needed when addresses change while there is no leader to commit the change. They are not
//! persisted: the operator sends them again after a restart.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::rpc::{Error, RaftTransport, RpcEnvelope, RpcResponse, RpcStream};
use crate::backend::raft::recovery::freeze::Freeze;
use crate::backend::raft::types::{Member, MemberId};

type MemberLookup = Box<dyn Fn(MemberId) -> Option<Member> + Send + Sync>;

/// The address book of the group's members. Cheap to clone.
#[derive(Clone, Default)]
pub struct AddressBook(Arc<Inner>);

#[derive(Default)]
struct Inner {
    overrides: Mutex<BTreeMap<MemberId, AddressOverride>>,
    unconfigured: Mutex<BTreeMap<MemberId, Member>>,
    /// Looks up a member in the latest configuration.
    lookup: OnceLock<MemberLookup>,
}

/// An override, valid as long as the configuration still has the address that it replaces.
#[derive(Clone, Debug)]
struct AddressOverride {
    instead_of: Member,
    address: Member,
}

impl fmt::Debug for AddressBook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AddressBook").field(&*self.0.overrides.lock()).finish()
    }
}

impl AddressBook {
    /// Sets the function that looks up a member in the latest configuration.
    pub(crate) fn set_lookup(&self, lookup: impl Fn(MemberId) -> Option<Member> + Send + Sync + 'static) {
        let _ = self.0.lookup.set(Box::new(lookup));
    }

    /// Sets address overrides. Members that are not in the configuration get none.
    pub(crate) fn set_overrides(&self, addresses: BTreeMap<MemberId, Member>) {
        let mut unconfigured = BTreeMap::new();
        for (id, address) in addresses {
            if let Some(instead_of) = self.configured(id) {
                self.0.overrides.lock().insert(id, AddressOverride { instead_of, address });
            } else {
                unconfigured.insert(id, address);
            }
        }
        *self.0.unconfigured.lock() = unconfigured;
    }

    /// Returns the members that were last announced, but are not in the configuration. A stale log may lack its leader.
    pub(crate) fn unconfigured(&self) -> BTreeMap<MemberId, Member> {
        let mut announced = self.0.unconfigured.lock().clone();
        announced.retain(|id, _| self.configured(*id).is_none());
        announced
    }

    /// Returns the overrides that are still valid.
    pub fn all(&self) -> BTreeMap<MemberId, Member> {
        let overrides = self.0.overrides.lock().clone();
        let if_valid = |(id, entry): (MemberId, AddressOverride)| {
            (self.configured(id)? == entry.instead_of).then_some((id, entry.address))
        };
        overrides.into_iter().filter_map(if_valid).collect()
    }

    /// Returns a member's current address, or `fallback` if the configuration has none.
    pub fn resolve(&self, id: MemberId, fallback: &Member) -> Member {
        // openraft keeps using the address that it had when replication started.
        let configured = self.configured(id).unwrap_or_else(|| fallback.clone());
        let overrides = self.0.overrides.lock();
        let entry = overrides.get(&id).filter(|entry| entry.instead_of == configured);
        entry.map_or(configured, |entry| entry.address.clone())
    }

    fn configured(&self, id: MemberId) -> Option<Member> {
        self.0.lookup.get()?(id)
    }
}

/// A transport wrapper that resolves current addresses and sends nothing while the member is frozen.
#[derive(Debug)]
pub(crate) struct ResolvingTransport {
    /// The underlying transport.
    pub ask: Arc<dyn RaftTransport>,
    /// The address book.
    pub places: AddressBook,
    /// The local member's freeze state.
    pub hold: Freeze,
}

#[async_trait]
impl RaftTransport for ResolvingTransport {
    async fn ask(&self, to: &Member, envelope: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        require_unfrozen(&self.hold)?;
        let to = self.places.resolve(envelope.to, to);
        self.ask.ask(&to, envelope, limit).await
    }

    async fn open_stream(&self, id: MemberId, to: &Member, limit: Duration) -> Option<Box<dyn RpcStream>> {
        require_unfrozen(&self.hold).ok()?;
        let resolved = self.places.resolve(id, to);
        let inner = self.ask.open_stream(id, &resolved, limit).await?;
        let addresses = self.places.clone();
        Some(Box::new(ResolvedStream { inner, id, resolved, addresses, freeze: self.hold.clone() }))
    }
}

fn require_unfrozen(freeze: &Freeze) -> Result<(), Error> {
    if freeze.is_frozen() {
        return Err(Error::NotSent("this member is frozen for recovery".into()));
    }
    Ok(())
}

/// Applies the checks of [`ResolvingTransport`] to each message of a stream.
struct ResolvedStream {
    inner: Box<dyn RpcStream>,
    id: MemberId,
    resolved: Member,
    addresses: AddressBook,
    freeze: Freeze,
}

#[async_trait]
impl RpcStream for ResolvedStream {
    fn send(&mut self, envelope: RpcEnvelope) -> Result<(), Error> {
        require_unfrozen(&self.freeze)?;
        self.inner.send(envelope)
    }

    async fn receive(&mut self) -> Result<RpcResponse, Error> {
        self.inner.receive().await
    }

    fn is_current(&self) -> bool {
        self.inner.is_current() && self.addresses.resolve(self.id, &self.resolved) == self.resolved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> Member {
        Member { agent: "a".into(), address: address.into(), zone: String::new() }
    }

    #[test]
    fn an_override_applies_until_the_configured_address_changes() {
        let configured = Arc::new(Mutex::new(at("old:1")));
        let addresses = AddressBook::default();
        let shared = configured.clone();
        assert_eq!(addresses.resolve(1, &at("old:1")), at("old:1"));
        addresses.set_lookup(move |id| (id == 1).then(|| shared.lock().clone()));
        addresses.set_overrides([(1, at("new:1")), (2, at("new:2"))].into());
        assert_eq!(addresses.all(), [(1, at("new:1"))].into(), "2 is not a member");
        assert_eq!(addresses.unconfigured(), [(2, at("new:2"))].into());
        assert_eq!(addresses.resolve(1, &at("old:1")), at("new:1"));
        *configured.lock() = at("newer:1");
        assert_eq!(
            addresses.resolve(1, &at("old:1")),
            at("newer:1"),
            "the configuration is newer than the override"
        );
        assert_eq!(addresses.all(), BTreeMap::new());
    }
}
