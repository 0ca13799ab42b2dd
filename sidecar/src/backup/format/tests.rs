//! Tests of the export format.
