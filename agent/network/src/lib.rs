//! Network namespaces for containers: the built-in bridge network, and networks of CNI plugins.
