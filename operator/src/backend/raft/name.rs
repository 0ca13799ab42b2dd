//! The name of a ConsensusGroup.

use std::fmt;

use decree_crds::{ConsensusGroup, labels};
use decree_wire::position::Incarnation;
use kube::ResourceExt;

/// A group's namespace and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct GroupName {
    /// The namespace of the group and its engine.
    pub namespace: String,
    /// The group's name.
    pub name: String,
}

impl GroupName {
    pub(crate) fn of(group: &ConsensusGroup) -> Self {
        Self { namespace: group.namespace().unwrap_or_default(), name: group.name_any() }
    }

    /// The `kubectl` command that accepts the loss of this group's epoch `lost`.
    pub(crate) fn recover_command(&self, lost: &Incarnation) -> String {
        let Self { namespace, name } = self;
        format!(
            "kubectl -n {namespace} annotate consensusgroup {name} {}={lost} --overwrite",
            labels::RECOVER
        )
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}
