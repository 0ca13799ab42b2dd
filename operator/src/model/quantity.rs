//! Parses Kubernetes quantities, and explains invalid ones.
//!
//! Existing crates are incomplete: `kube_quantity` 0.9 lacks the `E` and `Ei` suffixes, and parses a bare
//! suffix as zero.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// The quantity in bytes, rounded down. Returns `None` for an invalid quantity, which the API server would
/// reject.
pub fn bytes(quantity: &Quantity) -> Option<u64> {
    // Exact up to 8 PiB. The cast saturates at 0 and `u64::MAX`.
    parse(&quantity.0).map(|value| value as u64)
}

/// The error for a `field` whose value is not a quantity.
pub(crate) fn error(field: &str, Quantity(text): &Quantity) -> String {
    let written = suffix(text.trim());
    let number = text.trim().strip_suffix(written).unwrap_or_default();
    let stem = written.trim().trim_end_matches(['B', 'b']);
    let units = ["Ki", "Mi", "Gi", "Ti", "k", "M", "G", "T", ""];
    // Case is ignored except in `m`, which is a unit of its own.
    let unit = (written.trim() == "m")
        .then_some("m")
        .or(units.into_iter().find(|unit| unit.eq_ignore_ascii_case(stem)));
    let advice = match unit {
        Some(unit) if parse(number).is_some() => format!("write {number}{unit}"),
        _ => "write a number, optionally followed by m, k, M, G, Ki, Mi or Gi".to_owned(),
    };
    format!("{field} must be a quantity with a Kubernetes unit, not {text:?}: {advice}")
}

fn suffix(text: &str) -> &str {
    text.trim_start_matches(|c: char| c.is_ascii_digit() || "+-.".contains(c))
}

/// The quantity in its base unit, such as bytes or CPUs.
pub(crate) fn parse(text: &str) -> Option<f64> {
    let suffix = suffix(text);
    let number: f64 = text.strip_suffix(suffix)?.parse().ok()?;
    let unit = match suffix {
        "n" => 1e-9,
        "u" => 1e-6,
        "m" => 1e-3,
        "" => 1.0,
        "k" => 1e3,
        "M" => 1e6,
        "G" => 1e9,
        "T" => 1e12,
        "P" => 1e15,
        "E" => 1e18,
        "Ki" => 1024.0,
        "Mi" => 1024_f64.powi(2),
        "Gi" => 1024_f64.powi(3),
        "Ti" => 1024_f64.powi(4),
        "Pi" => 1024_f64.powi(5),
        "Ei" => 1024_f64.powi(6),
        exponent => format!("1{exponent}").parse().ok()?,
    };
    Some(number * unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_suggests_the_unit_that_was_meant() {
        for (text, advice) in [
            ("4MiB", "write 4Mi"),
            ("1.5 GB", "write 1.5G"),
            ("64K", "write 64k"),
            ("256mi", "write 256Mi"),
            ("512mb", "write 512M"),
            ("100 m", "write 100m"),
            ("9B", "write 9"),
            ("2 cores", "Mi or Gi"),
            ("", "Mi or Gi"),
        ] {
            let message = error("size", &Quantity(text.to_owned()));
            assert!(message.ends_with(advice), "{message}");
        }
    }

    #[test]
    fn a_quantity_has_a_suffix_or_an_exponent_or_neither() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1073741824", Some(1 << 30)),
            ("1Gi", Some(1 << 30)),
            ("1.5Gi", Some(3 << 29)),
            ("10Ti", Some(10 << 40)),
            ("500M", Some(500_000_000)),
            ("1500m", Some(1)),
            ("2e9", Some(2_000_000_000)),
            ("2E+9", Some(2_000_000_000)),
            ("2E", Some(2_000_000_000_000_000_000)),
            ("-1Gi", Some(0)),
            ("16Ei", Some(u64::MAX)),
            ("", None),
            ("Gi", None),
            ("1GB", None),
        ] {
            assert_eq!(bytes(&Quantity(text.to_owned())), expected, "{text:?}");
        }
    }
}
