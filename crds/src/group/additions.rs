//! The fields of a `ConsensusGroup` that its exhaustive structs do not have, in a tree of the same shape.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Additions to `spec`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SpecAdditions {}

/// Additions to `status`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatusAdditions {
    /// Present while the group can recover if you accept a loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_offer: Option<RecoveryOfferStatus>,
    /// When the loss in `genesis.lost` starts, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss_start: Option<LossStartStatus>,
}

/// A recovery that needs approval.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RecoveryOfferStatus {
    /// Incarnation (epoch ID) to name in the annotation `decree.dev/recover`.
    pub incarnation: String,
    /// Type of the condition that describes the loss.
    pub condition: String,
}

/// The start of an accepted loss.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LossStartStatus {
    /// Incarnation (epoch ID) that began with this loss.
    pub incarnation: String,
    /// Writes that were acknowledged after this time were lost. In RFC 3339 format.
    pub time: String,
    /// Whether the time is an estimate. Later writes may then have survived.
    pub approximate: bool,
}
