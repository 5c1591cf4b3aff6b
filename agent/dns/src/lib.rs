//! The agent's DNS server: answers the names of tasks, and forwards other names.
