//! Tells an application's cookies from those that analytics, consent banners and load balancers set. No I/O.

/// A final `*` matches any suffix. No name here may match a session's cookie, such as `_game_session` or
/// `AWSELBAuthSessionCookie`.
const NOT_OF_APPLICATIONS: &str = "\
    _ga _ga_* _gid _gat _gat_* _gac_* _gcl_* __utm* __gads __gpi _fbp _fbc _hj* _pk_* _clck _clsk _uetsid _uetvid \
    __hstc __hssc __hssrc hubspotutk ajs_* AMP_* ph_phc_* _dd_s \
    OptanonConsent OptanonAlertBoxClosed CookieConsent \
    AWSALB AWSALBCORS AWSALBTG AWSALBTGCORS AWSALBAPP-* AWSELB AWSELBCORS GCLB GCILB ARRAffinity ARRAffinitySameSite \
    ApplicationGatewayAffinity ApplicationGatewayAffinityCORS ASLBSA ASLBSACORS INGRESSCOOKIE SERVERID ROUTEID \
    BIGipServer* __cf_bm __cflb _cfuvid cf_clearance";

/// The `NAME=VALUE` pairs in a `Cookie` header that may be the application's.
pub(super) fn of_application(header: &[u8]) -> impl Iterator<Item = &[u8]> {
    let pairs = header.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    pairs.filter(|pair| !pair.is_empty() && !is_known(pair))
}

fn is_known(pair: &[u8]) -> bool {
    let name = pair.split(|byte| *byte == b'=').next().unwrap_or_default();
    NOT_OF_APPLICATIONS.split(' ').any(|known| match known.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix.as_bytes()),
        None => name == known.as_bytes(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_with_a_similar_name_is_the_applications() {
        let header = b"_ga=1; _game_session=a;_ga_X1=2;; AWSELB=3; AWSELBAuthSessionCookie-0=b; =c";
        let kept: Vec<_> = of_application(header).collect();
        assert_eq!(kept, [&b"_game_session=a"[..], b"AWSELBAuthSessionCookie-0=b", b"=c"]);
    }
}
