//! Turns the sidecar's warning about dropped credentials into flags.

/// Splits the warning, whose advice is for a manifest, into what happened and the flags that store those headers.
pub(super) fn explain(message: &str) -> Option<(&str, String)> {
    let (what, advice) = message.rsplit_once(" If ")?;
    let names = advice.split_once("storeHeaders: [")?.1.split_once(']')?.0;
    Some((what, names.split(", ").map(flag).collect::<Vec<_>>().join(" ")))
}

/// Names a header that was removed from a command whose status showed no denial.
///
/// The flag is within the sentence, so that the corrected command line stores no credential without need.
pub(super) fn explain_unchecked(name: &str) -> String {
    format!(
        "the application did not receive a command's {name} header, because credentials stay out of the log. If it \
         checks that header, pass {}. It may deny such commands even with status 200, as GraphQL servers do.",
        flag(name)
    )
}

fn flag(name: &str) -> String {
    match name {
        "cookie" => "--store-header Cookie".to_owned(),
        "authorization" => "--store-header Authorization".to_owned(),
        name => format!("--store-header '{}'", name.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dropped_header_gets_a_flag() {
        let message =
            "POST /in got status 403. If it checks them, set storeHeaders: [cookie, x-key]. The log then...";
        let flags = "--store-header Cookie --store-header 'x-key'".to_owned();
        assert_eq!(explain(message), Some(("POST /in got status 403.", flags)));
    }
}
