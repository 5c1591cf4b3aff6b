//! Shared value types without I/O: ids ([`FrameworkId`], [`IdSource`]), time ([`Now`],
//! [`Backoff`]), durability positions ([`Position`]), roles ([`validate_role`]) and resources.
//!
//! [`Resources`] is a canonical list of [`Resource`]s. Each has a name, a [`Value`] ([`Scalar`],
//! [`Ranges`] or [`ItemSet`]), and properties such as reservations, disk info and an allocation
//! role. Resources are validated when they are read from messages or flags, so other code need not
//! validate them again.

mod address_scope;
mod address_variables;
mod agent_problems;
mod attribute_sizes;
mod attributes;
mod backoff;
mod certificate_name;
mod cluster_names;
mod cluster_range;
mod container;
pub mod deliberate_bug;
mod dns_label;
mod duration;
mod fault_domain;
mod id_map;
mod id_source;
mod ids;
mod item_set;
mod mesos_phrase;
mod message;
mod now;
mod operation;
mod pod;
mod position;
mod principal;
mod quantities;
mod ranges;
mod registry_host;
mod resource;
mod resources;
mod resources_text;
mod role;
mod scalar;
mod secret_name;
mod secrets;
mod segment_names;
mod shortened;
mod size;
mod syntax;
mod task_digest;
mod task_size;
mod task_state;
mod task_status;
mod template;
mod unattended;
mod user;
mod value;

pub use address_scope::AddressScope;
pub use address_variables::ADDRESS_VARIABLES_SWITCH;
pub use agent_problems::{AgentProblems, ProblemKind};
pub use attribute_sizes::{AttributeSizeError, check_attribute_sizes};
pub use attributes::{
    Attribute, AttributeError, AttributeFault, AttributeValue, Attributes, ParseAttributesError,
};
pub use backoff::{Backoff, Pauses};
pub use certificate_name::certificate_name_matches;
pub use cluster_names::{
    CLUSTER_DOMAIN, PRIMARY_ZONE, STABLE_BACKENDS_MAX, STABLE_PORTS_MAX, VIP_DOMAIN,
    all_instances_name, cluster_domain, cluster_name_zone, instance_host_name, instance_name,
    is_dns_name,
};
pub use cluster_range::{
    AddressRangeError, ClusterRange, DEFAULT_TUNNEL_PORT, FOLLOWED_ROLES_MAX, MIN_ROUTE_PREFIX_LEN,
    PROBED_PEERS_MAX, REPORTED_ROUTES_MAX, REPORTED_SUBNETS, TUNNEL_PORTS, parse_address_range,
    ranges_overlap, route_conflicts,
};
pub use container::{
    ALLOWED_HOST_PATHS_MAX, AllowFrom, BRIDGE_NETWORK, CLUSTER_NETWORK, CapabilityRequest,
    CommandOverrides, ContainerError, ContainerRequest, DELIVERED_FILES_MAX, DeliveredFile,
    DeliveryRequest, DnsRequest, ExternalVolumeRequest, FileRequest, HOST_NETWORK,
    IMAGE_HOLDERS_MAX, ImageRequest, IoLimits, LogRequest, NO_NETWORK, NetworkMode, NetworkRequest,
    PAUSE_MAX, PortMapping, PortProtocol, Rlimit, SEEDS_MAX, SEGMENT_BYTES_MAX, SeccompRequest,
    SeedRequest, Segments, TmpfsRequest, VOLUME_DRIVERS_MAX, ViewRequest, VolumeRequest,
    VolumeSource, allows_host_path, capability_bit, is_cluster_network, is_container_sysctl,
    is_time_zone_file, parse_stop_signal, segment_keys, validate_volume_name, viewed_volume_ids,
};
pub use container::{ContainerNeed, UnmetNeed};
pub use dns_label::dns_label;
pub use duration::{
    DurationError, format_duration, format_silence, parse_duration, parse_positive_duration,
    parse_seconds,
};
pub use fault_domain::{DomainError, format_domain, parse_domain};
pub use id_map::IdMap;
pub use id_source::{IdSource, Uuid16};
pub use ids::{
    AgentId, ContainerId, ExecutorId, FrameworkId, ID_MAX_BYTES, IdError, OfferId, TaskId,
    validate_id,
};
pub use item_set::{ItemSet, RepeatedItem};
pub use mesos_phrase::MesosPhrase;
pub use message::{ResourceError, ResourceFault};
pub use now::Now;
pub use operation::{
    ContainerPathError, Conversion, ConversionError, OperationFault, ResourceOperation,
    validate_container_path,
};
pub use pod::{is_in_pod, is_pod};
pub use position::Position;
pub use principal::Principal;
pub use quantities::Quantities;
pub use ranges::{RangeError, Ranges};
pub use registry_host::{
    DOCKER_HUB, is_image_digest, normalize_registry_host, registry_digest, split_registry_host,
};
pub use resource::{
    DiskInfo, DiskKind, DiskSource, Labels, Persistence, Reservation, ReservationKind,
    Reservations, Resource, ResourceName,
};
pub use resources::{RESOURCES_MAX, Resources};
pub use resources_text::{ParseResourcesError, RESOURCES_SYNTAX_HINT};
pub use role::{
    ROLE_BYTES_MAX, RoleError, UNRESERVED_ROLE, is_same_or_subrole, is_strict_subrole,
    role_and_ancestors, top_level_role, validate_role,
};
pub use scalar::{Scalar, ScalarError};
pub use secret_name::{
    BACKUP_STORAGE_SECRET, SECRET_BYTES_MAX, SERVICE_SCHEME, SecretName, SecretNameError,
    service_role,
};
pub use secrets::{
    ATTACHED_LOGIN_KEY, HasSecrets, pull_secrets, restore_references, volume_images,
};
pub use segment_names::{
    INSTANCE_INDEX, INSTANCE_NUMBER, LINK_TO_SELF, LINKS_MAX, SEGMENT_NAMES_MAX, is_link,
    is_name_pattern, segment_name_key,
};
pub use size::{SizeError, format_size, parse_megabytes, parse_size};
pub use syntax::SyntaxError;
pub use task_digest::TaskDigest;
pub use task_size::{apply_size, is_resizable};
pub use task_state::is_terminal;
pub use task_status::{
    EARLIER_STATUSES_BYTES_MAX, STATUSES_MAX, TERMINATION_MESSAGE_BYTES_MAX,
    TERMINATION_MESSAGE_FILE, essential_status, push_status, status_bytes,
};
pub use template::{TemplateError, check_template, render_template};
pub use unattended::UNATTENDED;
pub use user::user_of;
pub use value::Value;

/// The Unix user of `mezzo router`. Agents run no task as this user, which can read the keys of all
/// routes.
pub const ROUTER_USER: &str = "mezzo-router";
