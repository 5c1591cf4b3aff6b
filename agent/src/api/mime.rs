//! Guesses a file's MIME type from its name.

/// MIME types and their extensions: the part of Mesos' table (`3rdparty/libprocess/src/mime.cpp`)
/// that is relevant to sandboxes.
const MIME_TYPES: [(&str, &[&str]); 34] = [
    ("application/msword", &["doc", "dot"]),
    ("application/pdf", &["pdf"]),
    ("application/pkcs7-mime", &["p7c"]),
    ("application/postscript", &["ai", "eps", "ps"]),
    ("application/vnd.ms-excel", &["xls"]),
    ("application/vnd.ms-powerpoint", &["pot", "ppa", "pps", "ppt"]),
    ("application/x-cpio", &["cpio"]),
    ("application/x-csh", &["csh"]),
    ("application/x-hdf", &["hdf"]),
    ("application/x-javascript", &["js"]),
    ("application/x-netcdf", &["cdf", "nc"]),
    ("application/x-pkcs12", &["p12", "pfx"]),
    ("application/x-python-code", &["pyc", "pyo"]),
    ("application/x-sh", &["sh"]),
    ("application/x-tar", &["tar"]),
    ("application/x-tcl", &["tcl"]),
    ("application/x-tex", &["tex"]),
    ("application/xml", &["rdf", "wsdl", "xpdl", "xsl"]),
    ("application/zip", &["zip"]),
    ("audio/mpeg", &["mp2", "mp3"]),
    ("audio/x-wav", &["wav"]),
    ("image/gif", &["gif"]),
    ("image/jpeg", &["jpe", "jpeg", "jpg"]),
    ("image/png", &["png"]),
    ("image/tiff", &["tif", "tiff"]),
    ("image/x-ms-bmp", &["bmp"]),
    ("text/css", &["css"]),
    ("text/html", &["htm", "html"]),
    ("text/plain", &["bat", "c", "h", "ksh", "pl", "txt"]),
    ("text/tab-separated-values", &["tsv"]),
    ("text/x-python", &["py"]),
    ("text/xml", &["xml"]),
    ("video/mp4", &["mp4"]),
    ("video/mpeg", &["m1v", "mpa", "mpe", "mpeg", "mpg"]),
];

/// Returns the MIME type for a file name; `application/octet-stream` if the extension is unknown.
pub(super) fn from_file_name(name: &str) -> &'static str {
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    let entry = MIME_TYPES.iter().find(|(_, extensions)| extensions.contains(&extension));
    entry.map_or("application/octet-stream", |(mime_type, _)| mime_type)
}

#[cfg(test)]
mod tests {
    use super::from_file_name;

    #[test]
    fn extension_selects_mime_type() {
        assert_eq!(from_file_name("notes.txt"), "text/plain");
        assert_eq!(from_file_name("a.b.html"), "text/html");
        assert_eq!(from_file_name(".py"), "text/x-python");
        for unknown in ["stdout", "stdout.1", "x.TXT", "core.so", "", "txt", "x."] {
            assert_eq!(from_file_name(unknown), "application/octet-stream", "{unknown}");
        }
    }
}
