# Keep the CRDs on `helm uninstall`. If false, uninstalling also deletes every DecisionEngine and ConsensusGroup.
keep: true
