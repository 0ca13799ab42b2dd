//! Decides whether to keep the certificates, renew the leaf certificate, or take a CA rotation step.

use std::time::{Duration, SystemTime};

use x509_parser::pem::{Pem, parse_x509_pem};
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::ca::{self, Material};
use super::profile::{Name, Profile};

/// The next action. A string payload is the reason, for logging.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// No change is needed.
    Keep,
    /// Issue a new leaf certificate from the current CA.
    Renew(&'static str),
    /// Replace the CA immediately, because there is no usable certificate to serve during a rotation.
    Found(&'static str),
    /// Generate a new CA and add it to the bundle. It does not sign yet.
    Announce(&'static str),
    /// Start signing with the announced CA, which all clients now trust.
    Swap,
    /// Remove the previous CAs, whose certificates are no longer in use.
    Retire,
}

impl Plan {
    /// Applies the plan to `old` at time `now`, and returns the new material.
    ///
    /// # Errors
    /// Fails if certificate generation fails.
    pub fn apply(
        &self,
        old: Option<&Material>,
        profile: &Profile,
        now: SystemTime,
    ) -> Result<Material, ca::Error> {
        match (self, old) {
            (Self::Renew(_), Some(old)) => ca::renew(old, profile, now),
            (Self::Announce(_), Some(old)) => ca::announce(old, profile, now),
            (Self::Swap, Some(old)) => ca::swap(old, profile, now),
            (Self::Retire, Some(old)) => Ok(ca::retire(old)),
            (Self::Keep, Some(old)) => Ok(old.clone()),
            (Self::Found(_), _) | (_, None) => ca::generate(profile, now),
        }
    }
}

/// Inputs to [`plan`] other than the certificates.
#[derive(Clone, Copy, Debug)]
pub struct PlanInputs<'a> {
    /// The CA's purpose and rotation timing.
    pub profile: &'a Profile,
    /// Whether an administrator requested a CA rotation.
    pub asked: bool,
    /// How long all clients have trusted the complete CA bundle, or `None` if they do not yet.
    pub trusted: Option<Duration>,
    /// The current time.
    pub now: SystemTime,
}

/// Chooses the next action for the stored certificates.
pub fn plan(found: Option<&Material>, inputs: &PlanInputs<'_>) -> Plan {
    let &PlanInputs { profile, now, .. } = inputs;
    let Some(material) = found else { return Plan::Found("no CA exists") };
    let Some(ca) = pem(&material.ca) else { return Plan::Found("the CA certificate is invalid") };
    let Ok(ca) = ca.parse_x509() else { return Plan::Found("the CA certificate is invalid") };
    let authority = authority(material, &ca, inputs);
    let can_sign = rcgen::KeyPair::from_pem(&material.ca_key).is_ok();
    let Some(certificate) = pem(&material.certificate) else {
        return replace_leaf(can_sign, "the certificate is invalid");
    };
    let Ok(certificate) = certificate.parse_x509() else {
        return replace_leaf(can_sign, "the certificate is invalid");
    };
    if rcgen::KeyPair::from_pem(&material.key).is_err() {
        return replace_leaf(can_sign, "the certificate's key is invalid");
    }
    if certificate.verify_signature(Some(ca.public_key())).is_err() {
        return replace_leaf(can_sign, "the certificate was not signed by this CA");
    }
    if !profile.names.iter().all(|name| has_san(&certificate, name)) {
        return replace_leaf(can_sign, "the certificate does not cover the required names");
    }
    if let Some(plan) = authority {
        return plan;
    }
    if due(&certificate, now) && material.next.is_none() {
        return replace_leaf(can_sign, "the certificate expires soon");
    }
    let created_at = ca::created_at(time(certificate.validity().not_before.timestamp()));
    if !material.previous.is_empty() && now >= created_at + profile.overlap {
        return Plan::Retire;
    }
    Plan::Keep
}

/// Replaces an unusable certificate: renews it if the CA can sign, and otherwise replaces the CA too.
fn replace_leaf(can_sign: bool, why: &'static str) -> Plan {
    if can_sign { Plan::Renew(why) } else { Plan::Found(why) }
}

/// The CA rotation step to take, if any. Assumes that the leaf certificate is usable.
fn authority(material: &Material, ca: &X509Certificate<'_>, inputs: &PlanInputs<'_>) -> Option<Plan> {
    let &PlanInputs { profile, asked: requested, trusted, now } = inputs;
    if let Some(next) = &material.next {
        let good = rcgen::KeyPair::from_pem(&next.key).is_ok() && pem(&next.certificate).is_some();
        if !good {
            return Some(Plan::Announce("the announced CA is invalid"));
        }
        let settled = trusted.is_some_and(|trusted| trusted >= profile.settle);
        return Some(if settled { Plan::Swap } else { Plan::Keep });
    }
    if rcgen::KeyPair::from_pem(&material.ca_key).is_err() {
        return Some(Plan::Announce("the CA key is invalid"));
    }
    if due(ca, now) {
        return Some(Plan::Announce("the CA expires soon"));
    }
    requested.then_some(Plan::Announce("rotation was requested"))
}

/// Renewal is due after two thirds of the lifetime, which leaves a third to fix a failing renewal. A
/// certificate that is not valid yet is also due.
fn due(certificate: &X509Certificate<'_>, now: SystemTime) -> bool {
    let validity = certificate.validity();
    let not_before = time(validity.not_before.timestamp());
    let end = time(validity.not_after.timestamp());
    let lifetime = end.duration_since(not_before).unwrap_or_default();
    now < not_before || now >= not_before + lifetime * 2 / 3
}

fn time(seconds: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
}

fn has_san(certificate: &X509Certificate<'_>, name: &Name) -> bool {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return false };
    names.value.general_names.iter().any(|general| match (general, name) {
        (GeneralName::DNSName(found), Name::Dns(name)) | (GeneralName::URI(found), Name::Uri(name)) => {
            found == name
        }
        _ => false,
    })
}

/// When the announced CA was created, or `None` if it is absent or invalid.
pub(crate) fn announced_at(material: &Material) -> Option<SystemTime> {
    let next = pem(&material.next.as_ref()?.certificate)?;
    let not_before = next.parse_x509().ok()?.validity().not_before.timestamp();
    Some(ca::created_at(time(not_before)))
}

fn pem(text: &str) -> Option<Pem> {
    parse_x509_pem(text.as_bytes()).ok().map(|(_, pem)| pem)
}

#[cfg(test)]
mod tests {
    use decree_crds::labels;
    use k8s_openapi::api::core::v1::Secret;

    use super::super::secret;
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    const SETTLE: Duration = Duration::from_secs(10);
    const OVERLAP: Duration = Duration::from_secs(15 * 60);

    fn profile() -> Profile {
        Profile::webhook(["decree-webhook.decree.svc".to_owned()])
    }

    fn now() -> SystemTime {
        SystemTime::UNIX_EPOCH + 20_000 * DAY
    }

    fn planned(found: Option<&Material>, now: SystemTime) -> Plan {
        plan(found, &PlanInputs { profile: &profile(), asked: false, trusted: None, now })
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
        let material = ca::generate(&profile(), now()).unwrap();
        assert_eq!(planned(Some(&material), now()), Plan::Keep);
        assert_eq!(planned(Some(&material), now() + 59 * DAY), Plan::Keep);
        assert!(matches!(planned(Some(&material), now() + 61 * DAY), Plan::Renew(_)));
        assert!(matches!(planned(Some(&material), now() + 200 * DAY), Plan::Renew(_)));
    }

    #[test]
    fn renewal_keeps_the_authority() {
        let material = ca::generate(&profile(), now()).unwrap();
        let later = now() + 61 * DAY;
        let renewed = ca::renew(&material, &profile(), later).unwrap();
        assert_eq!(renewed.ca, material.ca);
        assert_ne!(renewed.certificate, material.certificate);
        assert_eq!(planned(Some(&renewed), later), Plan::Keep);
    }

    #[test]
    fn a_new_authority_is_trusted_before_it_signs_and_the_old_one_after() {
        let old = ca::generate(&profile(), now()).unwrap();
        let at = |found: &Material, requested, trusted, now| {
            plan(Some(found), &PlanInputs { profile: &profile(), asked: requested, trusted, now })
        };
        assert_eq!(at(&old, true, None, now()), Plan::Announce("rotation was requested"));
        let announced = ca::announce(&old, &profile(), now()).unwrap();
        assert_eq!(announced.certificate, old.certificate, "nothing new is served yet");
        assert!(announced.ca_bundle().contains(&old.ca));
        assert_eq!(super::announced_at(&announced), Some(now()));
        assert_eq!(at(&announced, true, None, now()), Plan::Keep, "it is not in the bundle");
        assert_eq!(at(&announced, false, Some(SETTLE / 2), now()), Plan::Keep, "it has not propagated yet");
        assert_eq!(at(&announced, false, Some(SETTLE), now()), Plan::Swap);
        let swapped = ca::swap(&announced, &profile(), now()).unwrap();
        assert_eq!(Some(&swapped.ca), announced.next.as_ref().map(|next| &next.certificate));
        assert!(swapped.ca_bundle().contains(&old.ca), "another operator may still serve the old one");
        assert_eq!(at(&swapped, false, Some(SETTLE), now() + OVERLAP / 2), Plan::Keep);
        assert_eq!(at(&swapped, false, Some(SETTLE), now() + OVERLAP), Plan::Retire);
        let retired = ca::retire(&swapped);
        assert_eq!(retired.ca_bundle(), swapped.ca);
        assert_eq!(at(&retired, false, Some(SETTLE), now() + OVERLAP), Plan::Keep);
    }

    /// Time between two checks.
    const STEP: Duration = Duration::from_secs(OVERLAP.as_secs() / 3);

    /// State that survives an operator restart: the Secret and the CA bundle.
    struct Cluster {
        secret: Secret,
        bundle: String,
        now: SystemTime,
    }

    /// The point within a check at which the leader is killed.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Killed {
        BeforeSecret,
        BeforeBundle,
        AfterBundle,
    }

    impl Cluster {
        /// Runs one check by a leader that has seen the bundle trusted for `trusted`. Returns the updated
        /// duration, or `None` if the leader was killed.
        fn check(&mut self, trusted: Option<Duration>, killed: Option<Killed>) -> Option<Duration> {
            let found = secret::read(&self.secret).unwrap();
            let requested = secret::rotation_requested(&self.secret);
            let plan = plan(
                Some(&found),
                &PlanInputs { profile: &profile(), asked: requested, trusted, now: self.now },
            );
            let updated = plan.apply(Some(&found), &profile(), self.now).unwrap();
            if killed == Some(Killed::BeforeSecret) {
                return None;
            }
            self.secret = secret::with_material(self.secret.clone(), &updated);
            assert!(self.bundle.contains(&updated.ca), "the CA in use is not in the bundle: {plan:?}");
            if killed == Some(Killed::BeforeBundle) {
                return None;
            }
            let trusts = self.bundle == updated.ca_bundle();
            self.bundle = updated.ca_bundle();
            self.now += STEP;
            let known = match trusted {
                Some(trusted) if trusts => trusted + STEP,
                _ => STEP,
            };
            (killed != Some(Killed::AfterBundle)).then_some(known)
        }
    }

    #[test]
    fn a_rotation_completes_wherever_the_leader_is_killed() {
        let old = ca::generate(&profile(), now()).unwrap();
        let kills = [Killed::BeforeSecret, Killed::BeforeBundle, Killed::AfterBundle];
        for (killed, at) in kills.into_iter().flat_map(|killed| (0..8).map(move |at| (killed, at))) {
            let mut secret = secret::with_material(Secret::default(), &old);
            let requested = (labels::ROTATE_CA.to_owned(), "now".to_owned());
            secret.metadata.annotations.get_or_insert_default().extend([requested]);
            let mut cluster = Cluster { secret, bundle: old.ca_bundle(), now: now() };
            let mut trusted = None;
            for check in 0..16 {
                trusted = cluster.check(trusted, (check == at).then_some(killed));
            }
            let end = secret::read(&cluster.secret).unwrap();
            assert_ne!(end.ca, old.ca, "{killed:?} in check {at}: the new CA never signed");
            assert!(
                end.next.is_none() && end.previous.is_empty(),
                "{killed:?} in check {at}: the rotation never finished"
            );
            assert_eq!(cluster.bundle, end.ca, "{killed:?} in check {at}");
        }
    }

    #[test]
    fn a_ca_that_expires_soon_or_has_an_invalid_key_is_rotated() {
        let mut material = ca::generate(&profile(), now()).unwrap();
        let later = now() + 4 * 365 * DAY;
        material = ca::renew(&material, &profile(), later).unwrap();
        assert_eq!(planned(Some(&material), later), Plan::Announce("the CA expires soon"));
        material.ca_key = "torn".into();
        assert_eq!(planned(Some(&material), later), Plan::Announce("the CA key is invalid"));
    }

    #[test]
    fn missing_or_mismatched_certificates_are_regenerated() {
        assert!(matches!(planned(None, now()), Plan::Found(_)));
        let good = ca::generate(&profile(), now()).unwrap();
        let other = ca::generate(&profile(), now()).unwrap();
        let other_host = Profile::webhook(["other.decree.svc".to_owned()]);
        let no_host = Profile { names: vec![Name::Uri("decree-webhook.decree.svc".into())], ..profile() };
        for elsewhere in [&other_host, &no_host] {
            let moved = PlanInputs { profile: elsewhere, asked: false, trusted: None, now: now() };
            assert!(matches!(plan(Some(&good), &moved), Plan::Renew(_)));
        }

        let foreign = Material { certificate: other.certificate, key: other.key, ..good.clone() };
        assert_eq!(planned(Some(&foreign), now()), Plan::Renew("the certificate was not signed by this CA"));
        let corrupt = Material { certificate: "-----BEGIN".to_owned(), ..good.clone() };
        assert!(matches!(planned(Some(&corrupt), now()), Plan::Renew(_)));
        let lost = Material { ca_key: String::new(), ..corrupt };
        assert!(matches!(planned(Some(&lost), now()), Plan::Found(_)));
        let empty = Material { ca: String::new(), ..good };
        assert!(matches!(planned(Some(&empty), now()), Plan::Found(_)));
    }
}
