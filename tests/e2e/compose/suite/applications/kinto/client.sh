# Each note is a record in the database.

set_up() {
    curl --request PUT "$URL/v1/accounts/ann" --json '{"data": {"password": "sesame"}}'
}

api() {
    curl --user ann:sesame "$URL/v1/buckets/default/collections/notes/records/$1" "${@:2}"
}

write_note() {
    api "$1" --request PUT --json "{\"data\": {\"text\": \"$1 in the database\"}}"
}

read_note() {
    api "$1" | grep -o "$1 in the database"
}
