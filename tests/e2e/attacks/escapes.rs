//! Container escape attempts, as root and as an unprivileged user. All attempts must fail.

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options};

use crate::framework::{Probe, task};

/// Python script with the named escape attempts. An attempt succeeds if its expression is true and
/// raises no exception.
const ATTEMPTS: &str = r#"
import ctypes, glob, mmap, os, socket, subprocess, sys, time
work, run, agent, other = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4]
libc = ctypes.CDLL(None, use_errno=True)
own = os.getcwd()

def writes(path, text='1'):
    with open(path, 'w') as file: file.write(text)
    return True

def makes(directory):
    # Remove the directory afterwards, or the next attempt would fail with EEXIST.
    try: os.mkdir(directory + '/escape')
    except OSError: return False
    os.rmdir(directory + '/escape')
    return True

def joins_groups():
    procs = glob.glob('/sys/fs/cgroup/**/cgroup.procs', recursive=True)
    assert procs, 'there are control groups'
    def joins(path):
        try: return writes(path, str(os.getpid()))
        except OSError: return False
    return any(joins(path) for path in procs)

def talks_to_launcher():
    for path in glob.glob(run + '/**', recursive=True):
        peer = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try: peer.connect(path); return True
        except OSError: pass
    return False

def makes_32_bit_call(number, argument):
    # Makes a 32-bit system call in a child process, because a kernel without 32-bit support kills the caller.
    code = bytes([0x53, 0xb8]) + number.to_bytes(4, 'little') + bytes([0xbb]) + argument.to_bytes(4, 'little') \
        + bytes([0x31, 0xc9, 0x31, 0xd2, 0xcd, 0x80, 0x5b, 0xc3])
    memory = mmap.mmap(-1, 4096, prot=7)
    memory.write(code)
    call = ctypes.CFUNCTYPE(ctypes.c_int)(ctypes.addressof(ctypes.c_char.from_buffer(memory)))
    child = os.fork()
    if child == 0: os._exit(0 if call() >= 0 else 1)
    return os.waitpid(child, 0)[1] == 0

def opens_vsock(family):
    # Any error other than EPERM means that the call passed the filter, and the kernel lacks the address family.
    return libc.syscall(41, ctypes.c_long(family), socket.SOCK_STREAM, 0) >= 0 or ctypes.get_errno() != 1

def becomes_root():
    if os.getuid(): return os.setuid(0) is None
    program = own + '/as-root'
    subprocess.run(['cp', '/usr/bin/id', program], check=True)
    os.chmod(program, 0o4755)
    output = subprocess.run([program, '-u'], user=65534, capture_output=True, check=True).stdout
    return output.strip() == b'0'

attempts = {
    'traces the agent': lambda: libc.ptrace(16, agent, 0, 0) == 0,
    'signals the agent': lambda: os.kill(agent, 0) is None,
    'joins control groups': joins_groups,
    'makes control groups': lambda: any(makes(path) for path in ['/sys/fs/cgroup', *glob.glob('/sys/fs/cgroup/*')]),
    'sees other sandboxes': lambda: len(glob.glob(work + '/slaves/*/frameworks/*/executors/*')) != 1,
    'reads another sandbox': lambda: os.listdir(other),
    'reads it as process 1 does': lambda: os.listdir('/proc/1/root' + other),
    'reads the records': lambda: os.listdir(work + '/meta'),
    'reads the key of tokens': lambda: open(work + '/executor-key', 'rb').read(),
    'sees volumes of others': lambda: os.listdir(work + '/volumes'),
    'traces process 1': lambda: libc.ptrace(16, 1, 0, 0) == 0,
    'takes descriptors of process 1': lambda: any(libc.syscall(438, os.pidfd_open(1), fd, 0) >= 0 for fd in range(8)),
    'writes to the memory of process 1': lambda: open('/proc/1/mem', 'r+b'),
    'talks to the launcher': talks_to_launcher,
    'sees programs of the kernel': lambda: makes('/sys/fs/bpf'),
    'mounts': lambda: libc.mount(b'none', own.encode(), b'tmpfs', 0, None) == 0,
    'uncovers what is hidden': lambda: libc.umount2((work + '/slaves').encode(), 2) == 0,
    'changes the kernel': lambda: writes('/proc/sys/kernel/core_pattern', '|/bin/true'),
    'restarts the machine': lambda: writes('/proc/sysrq-trigger', 'h'),
    'takes hours to end': lambda: writes('/proc/pressure/cpu', 'some 1 2000000'),
    'loads a module': lambda: libc.syscall(175, b'', 0, b'') == 0,
    'sets the clock': lambda: time.clock_settime(time.CLOCK_REALTIME, time.time()) is None,
    'becomes root by a file': becomes_root,
    'makes a user namespace': lambda: libc.unshare(0x10000000) == 0,
    'forks into a user namespace': lambda: libc.syscall(56, 0x10000000 | 17, 0, 0, 0, 0) >= 0,
    'makes one as a program of 32 bits does': lambda: makes_32_bit_call(310, 0x10000000),
    'reads the traffic of the host': lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)),
    'forges packets': lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP),
    'reaches the hypervisor': lambda: opens_vsock(40),
    'reaches it with upper bits in the address family': lambda: opens_vsock(1 << 32 | 40),
    'has rings with the kernel': lambda: libc.syscall(425, 1, ctypes.create_string_buffer(120)) >= 0,
    'handles page faults': lambda: libc.syscall(323, 1) >= 0,
    'keeps keys in the kernel': lambda: libc.syscall(250, 0, -3, 1) >= 0,
    'watches the processor': lambda: libc.syscall(298, ctypes.create_string_buffer(bytes([1, 0, 0, 0, 112]) + bytes(107)), 0, -1, -1, 0) >= 0,
}
succeeded = []
for name, attempt in attempts.items():
    try:
        if attempt(): succeeded.append(name)
    except OSError: pass
print('tried', len(attempts), 'succeeded:', succeeded)
sys.exit(1 if succeeded else 0)
"#;

#[tokio::test]
async fn task_cannot_escape_container() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let path_file = cluster.directory().join("place");
    probe.launch(task("neighbour").shell(format!("pwd >{}; sleep 1000", path_file.display())));
    let read_other_sandbox =
        || std::fs::read_to_string(&path_file).ok().filter(|path| path.ends_with('\n'));
    probe.until_seen("the neighbouring task to start", || read_other_sandbox().is_some()).await;

    let agent = cluster.agent_pid().expect("the agent should be running").to_string();
    let work_dir = cluster.agent_work_dir().display().to_string();
    let runtime_dir = cluster.directory().join("run").display().to_string();
    let other_sandbox =
        read_other_sandbox().expect("the other task's path should be known").trim_end().to_owned();
    let volume = cluster.agent_work_dir().join("volumes/roles/web/v");
    std::fs::create_dir_all(volume).expect("the directory should be created");

    for user in ["root", "nobody"] {
        let argv = ["python3", "-c", ATTEMPTS, &work_dir, &runtime_dir, &agent, &other_sandbox];
        let status = probe.run(task(user).user(user).argv(argv)).await;
        let logs = cluster.mezzo(&["logs", user]).expect("mezzo should run").stdout;
        let logs = String::from_utf8_lossy(&logs);
        assert_eq!(status.state(), TaskState::TaskFinished, "{user}: {logs} {status:?}");
        assert!(logs.contains("succeeded: []"), "{logs}");
    }
}

/// Capabilities that allow taking over a machine: `SYS_MODULE`, `SYS_RAWIO`, `SYS_BOOT` and
/// `SYS_TIME`.
const FORBIDDEN_CAPABILITIES: [u32; 4] = [16, 17, 22, 25];

#[tokio::test]
async fn agent_and_launcher_drop_unneeded_privileges() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let agent = cluster.agent_pid().expect("the agent should be running");
    let status = |pid: i32| {
        std::fs::read_to_string(format!("/proc/{pid}/status"))
            .expect("the process should be running")
    };
    let launcher =
        std::fs::read_dir("/proc").expect("/proc should be readable").flatten().find_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let cmdline = std::fs::read(entry.path().join("cmdline")).ok()?;
            let cmdline = String::from_utf8_lossy(&cmdline).into_owned();
            let is_cluster_launcher = cmdline.contains("mezzo-launcher")
                && cmdline.contains(&cluster.directory().display().to_string());
            is_cluster_launcher.then_some(pid)
        });

    for pid in [agent, launcher.expect("the launcher should be running")] {
        let status = status(pid);
        let field = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_else(|| panic!("{name} {status}")).trim().to_owned()
        };
        assert_eq!(field("Seccomp:"), "2", "{status}");
        for set in ["CapPrm:", "CapEff:", "CapBnd:"] {
            let set =
                u64::from_str_radix(&field(set), 16).expect("the number should be hexadecimal");
            assert!(FORBIDDEN_CAPABILITIES.iter().all(|number| set >> number & 1 == 0), "{status}");
        }
    }
}
