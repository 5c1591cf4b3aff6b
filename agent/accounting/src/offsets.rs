//! Finds the offsets of fields in the running kernel's structs. The offsets differ between kernels,
//! so the eBPF programs receive them in global variables.

use crate::kernel_types::KernelTypes;

/// Each entry names a global variable of the eBPF programs, and the kernel struct field whose
/// offset that variable holds.
const FIELDS: &[(&str, &str)] = &[
    ("TASK_RUN_DELAY", "task_struct.sched_info.run_delay"),
    ("TASK_PID", "task_struct.pid"),
    ("TASK_TGID", "task_struct.tgid"),
    ("TASK_COMM", "task_struct.comm"),
    ("TASK_EXIT_CODE", "task_struct.exit_code"),
    ("TASK_GROUP_LEADER", "task_struct.group_leader"),
    ("TASK_SIGNAL", "task_struct.signal"),
    ("TASK_CGROUPS", "task_struct.cgroups"),
    ("TASK_MM", "task_struct.mm"),
    ("SIGNAL_LIVE", "signal_struct.live"),
    ("SIGNAL_FLAGS", "signal_struct.flags"),
    ("SIGNAL_GROUP_EXIT_CODE", "signal_struct.group_exit_code"),
    ("CSS_SET_CGROUP", "css_set.dfl_cgrp"),
    ("CGROUP_LEVEL", "cgroup.level"),
    ("CGROUP_ANCESTORS", "cgroup.ancestors"),
    ("CGROUP_NODE", "cgroup.kn"),
    ("NODE_ID", "kernfs_node.id"),
    ("SOCK_CGROUP", "sock.sk_cgrp_data.cgroup"),
    ("SOCK_NUMBER", "sock.__sk_common.skc_num"),
    ("BIO_OPERATION", "bio.bi_opf"),
    ("BIO_SIZE", "bio.bi_iter.bi_size"),
    ("MM_TOTAL", "mm_struct.total_vm"),
    ("MM_COUNTS", "mm_struct.rss_stat.count"),
];

/// Global variables of the eBPF programs that hold the element size of an array in a kernel struct.
/// Each variable has two candidate fields, and the first field that is an array is used. Two
/// candidates are needed because Linux 6.2 changed `rss_stat` from a struct with an array to an
/// array of structs.
const STRIDES: &[(&str, [&str; 2])] =
    &[("MM_COUNT_STRIDE", ["mm_struct.rss_stat", "mm_struct.rss_stat.count"])];

/// The name and value of each global variable that tells the eBPF programs the layout of a kernel
/// struct. The value is `None` if the field was not found in this kernel.
#[derive(Debug)]
pub struct Offsets(Vec<(&'static str, Option<u32>)>);

impl Offsets {
    pub fn find(types: Option<&KernelTypes>) -> Self {
        let fields =
            FIELDS.iter().map(|(name, path)| (*name, types.and_then(|types| types.offset(path))));
        let strides = STRIDES.iter().map(|(name, paths)| {
            (*name, types.and_then(|types| paths.iter().find_map(|path| types.stride(path))))
        });
        Offsets(fields.chain(strides).collect())
    }

    /// Returns the name and value of each global variable of the eBPF programs. An unknown offset
    /// has the value 0.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, u32)> {
        self.0.iter().map(|(name, value)| (*name, value.unwrap_or(0)))
    }

    /// Returns the dotted name (`struct.field`) of the first needed field that this kernel lacks.
    /// `names` are the eBPF global variables that hold the offsets of the needed fields.
    pub fn missing(&self, names: &[&str]) -> Option<&'static str> {
        let missing =
            |name: &str| self.0.iter().any(|(other, value)| *other == name && value.is_none());
        let name = names.iter().find(|name| missing(name))?;
        let strides = STRIDES.iter().map(|(name, paths)| (*name, paths[0]));
        let mut paths = FIELDS.iter().copied().chain(strides);
        paths.find(|(other, _)| other == name).map(|(_, path)| path)
    }
}
