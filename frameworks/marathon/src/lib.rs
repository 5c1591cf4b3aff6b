//! The app scheduler, `mezzo marathon`: the I/O shell around `mezzo-marathon-core`.
