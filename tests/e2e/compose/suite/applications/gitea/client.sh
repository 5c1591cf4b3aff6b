# Each note is a repository with a description in the database, and a commit in the directory of Gitea.

set_up() {
    curl "$URL/user/sign_up" --data 'user_name=ann&email=ann@example.org&password=open-sesame&retype=open-sesame'
}

api() {
    curl --user ann:open-sesame "$URL/api/v1/$1" "${@:2}"
}

write_note() {
    api user/repos --data "name=$1&description=$1 in the database"
    api "repos/ann/$1/contents/note" --json "{\"content\": \"$(printf %s "$1 in a file" | base64)\"}"
}

read_note() {
    api "repos/ann/$1" | grep -o "$1 in the database"
    api "repos/ann/$1/raw/note"
}
