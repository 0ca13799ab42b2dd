//! Recognizes pre-fork servers. Their master process holds the listening socket, so the sidecar cannot see a worker
//! restart.

use crate::app::Outcome;

/// Product names as they appear in the `Server` header.
const PRE_FORK: [&str; 8] =
    ["Apache", "Granian", "gunicorn", "Passenger", "Puma", "Starman", "Unicorn", "uWSGI"];

/// The pre-fork server that the response names, if any.
pub(crate) fn pre_fork_server(outcome: &Outcome) -> Option<&'static str> {
    let (_, value) = outcome.headers.iter().find(|(name, _)| name == "server")?;
    let mut words = value.split(|byte| b" /_(".contains(byte));
    words.find_map(|word| PRE_FORK.into_iter().find(|name| name.as_bytes().eq_ignore_ascii_case(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_recognized_by_its_whole_product_name() {
        for (header, expected) in [
            ("gunicorn", Some("gunicorn")),
            ("gunicorn/20.0.4", Some("gunicorn")),
            ("nginx + Phusion Passenger(R) 6.0", Some("Passenger")),
            ("Apache-Coyote/1.1", None),
            ("uvicorn", None),
        ] {
            let headers = vec![("server".to_owned(), header.into())];
            let outcome = Outcome { status: 200, headers, body: "".into(), omitted: None };
            assert_eq!(pre_fork_server(&outcome), expected, "{header}");
        }
    }
}
