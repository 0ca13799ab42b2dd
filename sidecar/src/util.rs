//! Small helpers that several layers share.

pub(crate) mod ambient;
pub(crate) mod background;
pub(crate) mod buffer;
pub(crate) mod byte_pool;
pub(crate) mod decompress;
pub(crate) mod file_lock;
pub(crate) mod https;
pub(crate) mod memtable;
pub(crate) mod multipart;
pub(crate) mod observed_stream;
pub(crate) mod pacer;
pub(crate) mod readable;
pub(crate) mod sha256;
pub(crate) mod shared_request;
pub(crate) mod space;
pub(crate) mod task;
#[cfg(test)]
pub(crate) mod test_settings;

pub(crate) use ambient::now_ms;

/// Headers with which some servers let a request override its method.
pub(crate) const METHOD_OVERRIDES: [&str; 3] =
    ["x-http-method-override", "x-http-method", "x-method-override"];

/// The error message for something that `cargo quickstart` does not compile.
#[cfg(decree_quickstart)]
pub fn left_out(what: &str) -> String {
    format!(
        "the quickstart's build does not support {what}. Install the full command with \
         `cargo install --locked --path operator/cli`"
    )
}

/// Whether `content_type` is `application/json` or has the suffix `+json`.
pub(crate) fn is_json(content_type: &str) -> bool {
    let media = content_type.split(';').next().unwrap_or_default().trim();
    media.rsplit(['/', '+']).next().is_some_and(|format| format.eq_ignore_ascii_case("json"))
}

/// A duration such as "about 8 hours". It changes rarely, because each change to a trouble causes a status write.
pub(crate) fn rounded_duration(milliseconds: u64) -> String {
    for (unit, length) in [("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000)] {
        let count = milliseconds.saturating_add(length / 2) / length;
        if count > 1 {
            return format!("about {count} {unit}");
        }
    }
    format!("about {} seconds", (milliseconds + 5000) / 10_000 * 10)
}
