//! Measures and limits the disk space of directory trees.
