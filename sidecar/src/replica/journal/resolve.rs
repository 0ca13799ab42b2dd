//! Turns a stored result into what a client learns.

use decree_wire::position::Position;

use super::error::Error;
use crate::replica::schema::ApplyResult;
use crate::replica::status::resolution::Resolution;

/// Converts a stored result to a [`Resolution`]. `earlier` looks up the original of a duplicate.
pub(crate) fn resolution(
    position: Position,
    result: ApplyResult,
    earlier: impl FnOnce(Position) -> Result<Option<ApplyResult>, Error>,
) -> Result<Resolution, Error> {
    Ok(match result {
        ApplyResult::Applied(outcome) => Resolution::Applied { outcome },
        ApplyResult::Duplicate(of) => match earlier(of)? {
            Some(ApplyResult::Applied(outcome)) => Resolution::Duplicate { of, outcome: Some(outcome) },
            Some(ApplyResult::Skipped) => Resolution::Skipped { of },
            _ => Resolution::Duplicate { of, outcome: None },
        },
        ApplyResult::Reused(of) => Resolution::Reused { of },
        ApplyResult::Void(why) => Resolution::Void(why),
        ApplyResult::Skipped => Resolution::Skipped { of: position },
    })
}
