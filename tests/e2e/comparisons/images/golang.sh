# Stands in for the official image `golang`. It has no C compiler, and only the part of the standard library that a
# server needs, which is compiled in advance.
unpack golang golang-go
goroot=$(echo usr/lib/go-1.*)
go() { GOROOT=$PWD/$goroot GOCACHE=$work/cache CGO_ENABLED=0 "$goroot/bin/go" "$@"; }
go install $(go list -deps net/http)
go list -deps -f '{{.Target}}' net/http >"$work/needed"
find "$PWD/$goroot/pkg" -name '*.a' | grep --invert-match --fixed-strings --file <(grep . "$work/needed") | xargs rm
find "$goroot"/pkg/tool -type f ! -name asm ! -name compile ! -name link -delete
find usr/share/go-1.* \( -name testdata -o -name '*_test.go' \) -prune -exec rm -rf {} +
rm -r usr/share/go-1.*/{api,misc,test,src/cmd}
config+=(--config.env={CGO_ENABLED=0,"GOROOT=/$goroot"})
