# An application on top of the official image: it runs as the user `node`, and waits for its worker when it is stopped.
unpack node nodejs
add_user node 1000 /home/node
cat >home/node/server.js <<'END'
const cluster = require('cluster');
if (cluster.isPrimary) {
  const worker = cluster.fork().on('exit', (code, signal) => console.log(`worker ended with ${signal ?? code}`));
  process.on('SIGTERM', () => worker.disconnect());
} else {
  const respond = (request, response) => response.end(`${process.getuid()} ${process.cwd()} ${process.env.HOME}`);
  require('http').createServer(respond).listen(process.env.SERVER_PORT, '127.0.0.1');
}
END
config+=(--config.cmd={node,server.js} --config.user=node --config.workingdir=/home/node)
