//! A cached certificate is reused after a container restart, but never by another pod.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use decree_sidecar::backend::raft::peers::certificate_cache::{CachedCertificate, Error, load, store};
use decree_wire::identity::Peer;

use crate::support::authority::{Authority, When, peer};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_cached_certificate_is_reused_only_by_the_same_pod_and_while_valid() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new("ca");
    let now = SystemTime::now();
    let subject = peer("a-1");
    let folder = folder.path();
    assert!(load(folder, &subject, now).await.unwrap().is_none(), "nothing was issued yet");
    let issued = |when| CachedCertificate::new(authority.sign(&subject, when), 8 * HOUR, now);

    let good = issued(When::Today);
    store(folder, &good).await.unwrap();
    assert_eq!(load(folder, &subject, now + HOUR).await.unwrap(), Some(good));
    let files: Vec<_> = std::fs::read_dir(folder).unwrap().map(Result::unwrap).collect();
    assert_eq!(files.len(), 1, "{files:?}");
    assert_eq!(files[0].metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let next = Peer { uid: "uid-of-the-next".into(), ..subject.clone() };
    assert!(matches!(load(folder, &next, now).await, Err(Error::OtherPod(_))));
    assert!(matches!(load(folder, &peer("a-2"), now).await, Err(Error::Unusable(_))));
    let expired = load(folder, &subject, now + 30 * HOUR).await;
    assert!(matches!(expired, Err(Error::Refused(_))), "{expired:?}");

    std::fs::write(files[0].path(), "{").unwrap();
    assert!(matches!(load(folder, &subject, now).await, Err(Error::Unreadable(_))));
    store(folder, &issued(When::Now)).await.unwrap();
    assert!(load(folder, &subject, now).await.unwrap().is_some(), "a damaged cache is overwritten");
}

#[tokio::test]
async fn caching_fails_if_the_directory_is_missing() {
    let authority = Authority::new("ca");
    let now = SystemTime::now();
    let folder = tempfile::tempdir().unwrap().path().join("none");
    store(&folder, &CachedCertificate::new(authority.sign(&peer("a-1"), When::Now), HOUR, now))
        .await
        .unwrap_err();
    assert!(load(&folder, &peer("a-1"), now).await.unwrap().is_none());
}

#[test]
fn time_until_renewal_counts_down_and_never_exceeds_the_interval() {
    let now = SystemTime::now();
    let cached = CachedCertificate::new(Authority::new("ca").sign(&peer("a-1"), When::Now), 8 * HOUR, now);
    for (later, due) in [(0, 8), (3, 5), (8, 0), (20, 0)] {
        assert_eq!(cached.due(now + later * HOUR), due * HOUR, "{later} hours later");
    }
    assert_eq!(cached.due(now - 5 * HOUR), 8 * HOUR, "the clock was set back");
}
