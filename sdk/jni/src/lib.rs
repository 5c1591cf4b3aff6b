//! Native library for Mesos' Java drivers.
