//! An HTTP reverse proxy that selects a backend by host name.
