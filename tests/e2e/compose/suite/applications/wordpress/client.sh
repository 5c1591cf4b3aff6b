# Each note is a post in the database, and an upload in the volume that nginx serves.

set_up() {
    curl "$URL/wp-admin/install.php?step=2" --data 'weblog_title=Notes&user_name=ann&admin_email=ann@example.org' \
        --data 'admin_password=sesame&admin_password2=sesame'
    curl "$URL/wp-login.php" --cookie-jar cookies --data 'log=ann&pwd=sesame'
}

api() {
    nonce=$(curl --cookie cookies "$URL/wp-admin/admin-ajax.php?action=rest-nonce")
    curl --cookie cookies --header "X-WP-Nonce: $nonce" "$URL/?rest_route=/wp/v2/$1" "${@:2}"
}

write_note() {
    api posts --data "status=publish&slug=$1&title=$1 in the database"
    api media --header "Content-Disposition: attachment; filename=$1.txt" --header 'Content-Type: text/plain' \
        --data "$1 in a file"
}

read_note() {
    api "posts&slug=$1" | grep -o "$1 in the database" | uniq
    path=$(api "media&search=$1" | tr -d '\\' | grep -o 'wp-content/uploads/[^"]*txt' | uniq)
    curl "$URL/$path"
}
