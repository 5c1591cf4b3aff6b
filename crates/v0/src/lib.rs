//! The v0 protocol of Mesos' native scheduler and executor drivers, translated to v1 calls and events.
