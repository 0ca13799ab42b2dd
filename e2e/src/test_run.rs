//! The length of a test run.

/// Selects the length of a fault-injection test: `long` if `DECREE_LONG` is set, otherwise `short`.
pub fn short_or_long<T>(short: T, long: T) -> T {
    if std::env::var_os("DECREE_LONG").is_some() { long } else { short }
}
