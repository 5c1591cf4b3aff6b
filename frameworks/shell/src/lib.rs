//! The I/O that the app and service schedulers share: election, storage, authentication and forwarding.
