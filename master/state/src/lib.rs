//! The state that the masters keep for frameworks: keys, leases and DNS names, without I/O.
