# The parameters that every package has.
runtime: {default: image, choices: [image, host], fixed: true, description: "With host, use the agent's programs instead of an image"}
image: {default: "", description: Image to use instead of the package's image}
path: {default: "", description: Directories to search for programs before PATH}
mirror: {default: "https://repo.maven.apache.org/maven2", description: Repository of the package's downloads}
archive: {default: "", description: "URL#sha256=HEX of an archive to use instead of the package's downloads"}
placement: {default: "@agent:UNIQUE", description: "Constraints for new nodes of each type, separated by semicolons"}
role: {default: services, fixed: true, description: Parent of the service's own role}
insecure: {type: boolean, default: false, description: Allow a system that accepts clients without a password}
