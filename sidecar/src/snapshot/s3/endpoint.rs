//! Handles endpoints that include the bucket's name, as the consoles of some providers show them.

use http::Uri;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use crate::snapshot::error::Error;

/// Removes an endpoint's path if it is the bucket's name, which the client appends itself. A longer path stays,
/// because a gateway's own path can end in that name.
pub(super) fn without_bucket(mut builder: AmazonS3Builder, bucket: &str) -> AmazonS3Builder {
    let virtual_hosted =
        builder.get_config_value(&AmazonS3ConfigKey::VirtualHostedStyleRequest).unwrap_or_default();
    if matches!(virtual_hosted.to_ascii_lowercase().as_str(), "true" | "1" | "on" | "yes" | "y") {
        // The client then appends nothing.
        return builder;
    }
    for key in [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint] {
        if let Some(url) = builder.get_config_value(&key).and_then(|url| url.parse::<Uri>().ok())
            && url.path().trim_matches('/') == bucket
            && let Some((scheme, authority)) = url.scheme().zip(url.authority())
        {
            builder = builder.with_config(key, format!("{scheme}://{authority}"));
        }
    }
    builder
}

/// Adds the cause if the server took a listing for a request for an object.
pub(super) fn explain_listing_error(error: Error) -> Error {
    match error {
        Error::Unavailable(why) if why.contains(": NoSuchKey") => {
            Error::Unavailable(format!("{why}; remove the bucket's name from the endpoint's host or path"))
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_that_repeats_the_bucket_is_removed() {
        let used = |endpoint: &str, virtual_hosted: bool| {
            let builder = AmazonS3Builder::new()
                .with_endpoint(endpoint)
                .with_virtual_hosted_style_request(virtual_hosted);
            without_bucket(builder, "snaps").get_config_value(&AmazonS3ConfigKey::Endpoint).unwrap()
        };
        assert_eq!(used("http://s3:8333/snaps", false), "http://s3:8333");
        assert_eq!(used("https://snaps/snaps/", false), "https://snaps");
        assert_eq!(used("http://s3/snaps", true), "http://s3/snaps");
        for kept in ["http://snaps", "http://snaps.shop", "http://s3/old-snaps", "http://s3/v1/snaps"] {
            assert_eq!(used(kept, false), kept);
        }
    }

    #[test]
    fn a_listing_that_finds_no_key_names_the_endpoint() {
        let message =
            |code: &str| explain_listing_error(Error::Unavailable(format!("s3://a/b: {code}"))).to_string();
        assert!(message("NoSuchKey (No such key)").contains("endpoint's host or path"));
        assert!(!message("AccessDenied").contains("host or path"));
    }
}
