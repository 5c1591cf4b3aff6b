# Sourced by the scripts that install Python packages for tests.

# Creates the virtual environment $1 for the packages that $2 describes and sets `is_new`, unless it already exists.
# Concurrent callers wait until the script exits. An environment contains its own path, so a copy in another directory
# is recreated.
make_environment() {
  local directory=$1 wanted
  wanted="$2 for $(python3 -c 'import sys; print(sys.version)') in $directory"
  exec 9>"$directory.lock"
  flock 9
  is_new=
  if [ ! -e "$directory/installed" ] || [ "$(cat "$directory/wanted" 2>/dev/null)" != "$wanted" ]; then
    is_new=yes
    rm -rf "$directory"
    python3 -m venv "$directory"
    echo "$wanted" > "$directory/wanted"
  fi
}
