#!/bin/bash
# Creates the files of all cases in the current directory.
set -euo pipefail
umask 022
printf swordfish > token
mkdir -p extra/sub context/{app/{cache,keys,empty,src/deep},site,a/{x,y},bin,archives}
echo extra > extra/file
echo nested > extra/sub/file
cd context

for name in file other.txt notes.md .hidden 'with space' 'été' '[a].txt' \$HOME ignored.log kept.log \
    app/{main.py,README.md,.env,cache/junk,keys/private,src/a.py,src/deep/b.py,src/deep/c.md} \
    site/index.html a/{x,y}/same.txt bin/{tool,setuid}; do
    echo "content of $name" > "$name"
done
printf '*.log\n!kept.log\n' > .dockerignore
chmod 755 bin/tool
chmod 4755 bin/setuid
chmod 700 app/keys
chmod 600 app/keys/private
chmod 750 site
touch --date=2020-02-02T12:00:00Z file app/src

ln -s file link
ln -s app directory-link
ln -s /file absolute-link
ln -s ../../../../file upward-link
ln -s missing dangling
ln -s ../file app/link

mkdir -p ../packed/{opt/sub,tmp}
cd ../packed
echo packed > opt/sub/file
echo temporary > tmp/file
ln opt/sub/file opt/hard
ln -s sub/file opt/soft
mkfifo opt/pipe
chown -hR 1000:50 opt
chmod 2750 opt/sub
for ending in tar tar.gz tar.bz2 tar.xz tar.zst; do
    tar --create --auto-compress --file "../context/archives/files.$ending" ./opt tmp/file
done
cd ../context/archives
cp files.tar.gz no-ending
echo plain | gzip --no-name > text.gz
echo 'no archive' > fake.tar.gz

# npm leaves the owners blank. The attribute is the capability to bind low ports.
python3 - > odd.tar <<'PYTHON'
import sys, tarfile

header = bytearray(tarfile.TarInfo("blank").tobuf())
header[108:124] = bytes(16)
header[148:156] = b" " * 8
header[148:156] = b"%06o\0 " % sum(header)
capable = tarfile.TarInfo("capable")
capable.pax_headers = {"SCHILY.xattr.security.capability": "\1\0\0\2\0\4" + "\0" * 14}
sys.stdout.buffer.write(header + capable.tobuf() + bytes(1024))
PYTHON
