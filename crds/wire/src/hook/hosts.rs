//! Well-known hosts of credentials and downloads, which each process fetches separately. `*` is a wildcard.

/// The metadata services of clouds.
const METADATA: &[&str] = &[
    "169.254.169.254",
    "169.254.170.2",
    "169.254.170.23",
    "100.100.100.200",
    "fd00:ec2::*",
    "metadata",
    "metadata.google.internal",
];
/// Services for tokens and secrets.
const CREDENTIALS: &[&str] = &[
    "auth.*",
    "login.*",
    "oauth.*",
    "oauth2.*",
    "oidc.*",
    "sso.*",
    "sts.*",
    "sts-fips.*",
    "portal.sso.*",
    "accounts.google.com",
    "iamcredentials.googleapis.com",
    "secretmanager.googleapis.com",
    "iam.cloud.ibm.com",
    "*.amazoncognito.com",
    "*.vault.azure.net",
];
/// Models, their tokenizers, and packages.
const DOWNLOADS: &[&str] = &[
    "huggingface.co",
    "cdn-lfs*.huggingface.co",
    "cdn-lfs*.hf.co",
    "*.xethub.hf.co",
    "chroma-onnx-models.s3.amazonaws.com",
    "download.pytorch.org",
    "mlrepo.djl.ai",
    "openaipublic.blob.core.windows.net",
    "tiktoken.pages.dev",
    "files.pythonhosted.org",
    "pypi.org",
    "registry.npmjs.org",
    "repo.maven.apache.org",
    "repo1.maven.org",
];

/// Whether `host`, in lower case and without brackets, serves credentials or downloads.
pub fn serves_processes(host: &str) -> bool {
    [METADATA, CREDENTIALS, DOWNLOADS].iter().any(|patterns| matches(patterns, host))
}

/// Whether `host` is a cloud's metadata service.
pub fn is_metadata(host: &str) -> bool {
    matches(METADATA, host)
}

fn matches(patterns: &[&str], host: &str) -> bool {
    let host = host.trim_end_matches('.');
    patterns.iter().any(|pattern| match pattern.split_once('*') {
        Some((start, end)) => host.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => host == *pattern,
    })
}
