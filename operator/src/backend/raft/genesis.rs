//! Converts a genesis to and from `status.genesis`.

use decree_crds::group::status::{AncestorStatus, DurabilityStatus, GenesisStatus, LostStatus};
use decree_crds::labels;
use decree_wire::ancestor::Ancestor;
use decree_wire::group::{Durability, Genesis, MemberId};
use decree_wire::position::{Incarnation, Position};

use super::facts::Lost;

/// The status form of a genesis that no member has been asked to start yet.
pub(crate) fn to_status(genesis: &Genesis, lost: Option<Lost>) -> GenesisStatus {
    let Genesis { incarnation, base, first, durability, ancestors } = genesis;
    let parent = genesis.parent().map(|parent| &parent.incarnation.0);
    GenesisStatus {
        incarnation: incarnation.0.clone(),
        base: number(*base),
        first: first.to_string(),
        durability: match durability {
            Durability::Quorum => DurabilityStatus::Quorum,
            Durability::Published => DurabilityStatus::Published,
        },
        asked: 0,
        ending: false,
        ancestors: ancestors.iter().map(ancestor).collect(),
        lost: lost.zip(parent).map(|(lost, parent)| LostStatus {
            from: number(lost.from),
            known: number(lost.known),
            accepted_by: format!("{}={parent}", labels::RECOVER),
        }),
    }
}

fn ancestor(Ancestor { incarnation, base, fork }: &Ancestor) -> AncestorStatus {
    AncestorStatus { incarnation: incarnation.0.clone(), base: number(*base), fork: fork.map(number) }
}

fn number(position: Position) -> i64 {
    i64::try_from(position.0).unwrap_or(i64::MAX)
}

/// Parses `status.genesis`.
///
/// # Errors
/// Returns a description of the invalid field.
pub(crate) fn from_status(status: &GenesisStatus) -> Result<Genesis, String> {
    let GenesisStatus { incarnation, base, first, durability, asked: _, ending: _, ancestors, lost: _ } =
        status;
    let parse_ancestor = |status: &AncestorStatus| {
        let AncestorStatus { incarnation, base, fork } = status;
        let fork = fork.map(position).transpose()?;
        Ok::<_, String>(Ancestor {
            incarnation: parse_incarnation(incarnation)?,
            base: position(*base)?,
            fork,
        })
    };
    Ok(Genesis {
        incarnation: parse_incarnation(incarnation)?,
        base: position(*base)?,
        ancestors: ancestors.iter().map(parse_ancestor).collect::<Result<_, _>>()?,
        first: first.parse::<MemberId>().map_err(|error| format!("invalid first member: {error}"))?,
        durability: match durability {
            DurabilityStatus::Quorum => Durability::Quorum,
            DurabilityStatus::Published => Durability::Published,
        },
    })
}

fn parse_incarnation(incarnation: &str) -> Result<Incarnation, String> {
    if incarnation.is_empty() {
        return Err("the incarnation is empty".to_owned());
    }
    Ok(Incarnation(incarnation.to_owned()))
}

fn position(number: i64) -> Result<Position, String> {
    u64::try_from(number).map(Position).map_err(|_| format!("{number} is not a valid position"))
}

/// The positions lost with the previous epoch, as recorded in the status.
pub fn lost(status: &GenesisStatus) -> Option<Lost> {
    let LostStatus { from, known, accepted_by: _ } = status.lost.as_ref()?;
    Some(Lost { from: position(*from).ok()?, known: position(*known).ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_genesis_round_trips_through_the_status_and_invalid_fields_are_rejected() {
        let genesis = Genesis {
            incarnation: Incarnation("one".into()),
            base: Position(7),
            first: MemberId(31),
            durability: Durability::Quorum,
            ancestors: vec![],
        };
        let child = genesis.child(
            Incarnation("two".into()),
            MemberId(32),
            Some((&genesis.incarnation, 40)),
            Position(60),
        );
        let loss = Lost { from: Position(48), known: Position(60) };
        let status = to_status(&child, Some(loss));
        assert_eq!((from_status(&status), lost(&status)), (Ok(child), Some(loss)));
        assert_eq!(status.lost.unwrap().accepted_by, "decree.dev/recover=one");
        let status = to_status(&genesis, None);
        assert_eq!((from_status(&status), lost(&status)), (Ok(genesis), None));
        for bad in [
            GenesisStatus { base: -1, ..status.clone() },
            GenesisStatus { first: "31".into(), ..status.clone() },
            GenesisStatus { incarnation: String::new(), ..status },
        ] {
            assert!(from_status(&bad).is_err(), "{bad:?}");
        }
    }
}
