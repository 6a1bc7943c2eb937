//! Tests of the formats. The simulator tests the decisions.
