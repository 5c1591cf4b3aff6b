//! The service scheduler's sans-IO engine: packages, nodes and plans.
