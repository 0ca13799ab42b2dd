//! Released names of functions and methods in admission, remediation, PKI and Raft membership.
