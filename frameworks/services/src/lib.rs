//! The service scheduler's shell: REST API, permissions, metrics and the built-in packages.
