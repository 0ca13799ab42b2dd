apiVersion: v2
name: decree-crds
description: Custom resource definitions for Decree. Install and upgrade this chart before the decree chart. The CRDs are kept on uninstall by default.
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.29.0-0"
