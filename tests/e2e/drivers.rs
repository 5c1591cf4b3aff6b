//! The suite `drivers`: Mesos' original scheduler driver and the programs of mesos-go, all
//! unmodified.

mod driver;
pub(crate) mod mesos_go;
mod original;
