//! Hostile tasks, clients and web pages.

mod agent_memory;
mod disk_attacks;
mod escapes;
mod garbage;
mod impostors;
mod port_theft;
mod sizes;
mod web_pages;
