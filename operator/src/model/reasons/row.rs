//! One row of the catalog, and the syntax in which the rows are written.

/// A situation that Decree reports, in a condition, an Event, a sidecar's status or a finding.
#[derive(Debug, PartialEq, Eq)]
pub struct Reason {
    /// The CamelCase name, which never changes once released.
    pub name: &'static str,
    /// What it means, in a sentence.
    pub meaning: &'static str,
    /// What to do. `None` if nothing is ever needed.
    pub remedy: Option<&'static str>,
    /// How the operator, the `decree` command and the alerts treat it.
    pub traits: &'static [Trait],
}

/// A way in which a reason is treated specially.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trait {
    /// If agents keep reporting it, the operator shows it on their engine.
    Relayed,
    /// If agents keep reporting it, the operator shows it on their Raft group.
    OnGroup,
    /// As a condition, it has the type of its group instead of its own. Every reason after 0.6.0 has this trait.
    SharedCondition,
    /// As a condition, it does not fail `decree check`.
    Warning,
    /// Running pods may lack settings that the spec has, so it fails `decree check --production`.
    FailsProduction,
    /// A Raft group without pods reports it even if it will resume.
    WithoutPods,
    /// It is normal during a restore or an import.
    WhileRestoring,
    /// It does not go away by itself, so `decree dev` reports it at once.
    Final,
    /// It is not the result of a command and does not go away, so it ends `decree replay`.
    StopsBacktest,
    /// This alert fires for it, so the alert of its group leaves it out.
    CoveredBy(&'static str),
    /// Only the `decree` command names it. No metric has it, so the alert that covers it fires for its effect.
    CheckOnly,
}

/// Defines `ROWS`. Each row is `Name [traits] "meaning" "remedy";`, and may omit the remedy.
macro_rules! rows {
    ($($name:ident [$($kind:ident $(($argument:literal))?),*] $meaning:literal $($remedy:literal)?;)*) => {
        pub(super) const ROWS: &[super::row::Reason] = &[$(super::row::Reason {
            name: stringify!($name),
            meaning: $meaning,
            remedy: rows!(@optional $($remedy)?),
            traits: &[$(super::row::Trait::$kind $(($argument))?),*],
        }),*];
    };
    (@optional) => { None };
    (@optional $text:literal) => { Some($text) };
}

pub(super) use rows;
