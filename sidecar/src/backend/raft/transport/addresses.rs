//! Resolves member addresses from the Raft configuration, with overrides from the operator.
//!
//! Overrides are needed when addresses change while there is no leader to commit the change. They are not
//! persisted: the operator sends them again after a restart.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use super::rpc::{Error, RaftTransport, RpcEnvelope, RpcResponse};
use crate::backend::raft::recovery::freeze::Freeze;
use crate::backend::raft::types::{Member, MemberId};

type MemberLookup = Box<dyn Fn(MemberId) -> Option<Member> + Send + Sync>;

/// The address book of the group's members. Cheap to clone.
#[derive(Clone, Default)]
pub struct AddressBook(Arc<Inner>);

#[derive(Default)]
struct Inner {
    told: Mutex<BTreeMap<MemberId, AddressOverride>>,
    /// Looks up a member in the latest configuration.
    known: OnceLock<MemberLookup>,
}

/// An override, valid as long as the configuration still has the address that it replaces.
#[derive(Clone, Debug)]
struct AddressOverride {
    instead_of: Member,
    found: Member,
}

impl fmt::Debug for AddressBook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AddressBook").field(&*self.told()).finish()
    }
}

impl AddressBook {
    /// Sets the function that looks up a member in the latest configuration.
    pub fn follow(&self, known: impl Fn(MemberId) -> Option<Member> + Send + Sync + 'static) {
        let _ = self.0.known.set(Box::new(known));
    }

    /// Sets address overrides. Members that are not in the configuration are ignored.
    pub fn tell(&self, found: BTreeMap<MemberId, Member>) {
        for (id, found) in found {
            if let Some(instead_of) = self.logged(id) {
                self.told().insert(id, AddressOverride { instead_of, found });
            }
        }
    }

    /// Returns the overrides that are still valid.
    #[must_use]
    pub fn all(&self) -> BTreeMap<MemberId, Member> {
        let told = self.told().clone();
        let holds = |(id, told): (MemberId, AddressOverride)| {
            (self.logged(id)? == told.instead_of).then_some((id, told.found))
        };
        told.into_iter().filter_map(holds).collect()
    }

    /// Returns a member's current address, falling back to `known`.
    #[must_use]
    pub fn now(&self, id: MemberId, known: &Member) -> Member {
        // openraft keeps using the address that it had when replication started.
        let logged = self.logged(id).unwrap_or_else(|| known.clone());
        let told = self.told();
        let told = told.get(&id).filter(|told| told.instead_of == logged);
        told.map_or(logged, |told| told.found.clone())
    }

    fn logged(&self, id: MemberId) -> Option<Member> {
        self.0.known.get()?(id)
    }

    fn told(&self) -> MutexGuard<'_, BTreeMap<MemberId, AddressOverride>> {
        self.0.told.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A transport wrapper that resolves current addresses and sends nothing while the member is frozen.
#[derive(Debug)]
pub struct ResolvingTransport {
    /// The underlying transport.
    pub ask: Arc<dyn RaftTransport>,
    /// The address book.
    pub places: AddressBook,
    /// The local member's freeze state.
    pub hold: Freeze,
}

#[async_trait]
impl RaftTransport for ResolvingTransport {
    async fn ask(&self, to: &Member, letter: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        if self.hold.is_held() {
            return Err(Error::NotSent("this member is frozen for recovery".into()));
        }
        let to = self.places.now(letter.to, to);
        self.ask.ask(&to, letter, limit).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> Member {
        Member { agent: "a".into(), address: address.into(), zone: String::new() }
    }

    #[test]
    fn what_was_told_holds_until_the_log_says_something_else() {
        let logged = Arc::new(Mutex::new(at("old:1")));
        let (places, says) = (AddressBook::default(), logged.clone());
        assert_eq!(places.now(1, &at("old:1")), at("old:1"));
        places.follow(move |id| (id == 1).then(|| says.lock().unwrap().clone()));
        places.tell([(1, at("new:1")), (2, at("new:2"))].into());
        assert_eq!(places.all(), [(1, at("new:1"))].into(), "2 is a stranger");
        assert_eq!(places.now(1, &at("old:1")), at("new:1"));
        *logged.lock().unwrap() = at("newer:1");
        assert_eq!(places.now(1, &at("old:1")), at("newer:1"), "the log knows better by now");
        assert_eq!(places.all(), BTreeMap::new());
    }
}
