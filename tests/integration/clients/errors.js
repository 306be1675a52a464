// The errors that a program may meet while leadership moves. Any other error fails the test.
'use strict';

const RETRYABLE = [
  // from the servers
  /^CLUSTERDOWN/, /^MOVED/, /^LOADING/,
  /^ERR This node knows no leader yet/, // SENTINEL MASTER
  // from the system
  /ECONNREFUSED/, /ECONNRESET/, /EPIPE/, /^connect ETIMEDOUT/,
  /^This socket has been ended by the other party$/, // Node's text for an EPIPE that it detects itself
  /disconnected before secure TLS connection was established/,
  /^reconnecting$/, // see connections.js
  // from ioredis
  /Connection is closed/i, /Command timed out/i, /Failed to refresh slots cache/i, /^timeout$/,
  /Too many Cluster redirections/i, /Reached the max retries per request/i, /Cluster isn't ready/i,
  /^All sentinels are unreachable/, /^Node is disconnected$/,
  /^Command aborted due to connection close$/, // The connection broke after a part of a pipeline's replies.
  // from node-redis
  /Socket closed/i, /Command queue state error/i, /client is offline/i, /Connection timeout/i,
  /^All the root nodes are unavailable$/, /^None of the sentinels are available$/,
  /^Disconnects client$/, /^The client is closed$/,
  // from valkey-glide
  /^Received connection error /, /^timed out$/,
  // from BullMQ, when a job was finished by a command whose answer was lost
  /^Missing lock for job /, /^Job .* is not in the active state/, /^could not renew lock for job /,
  /^Failed to add repeatable job for next iteration/,
  // from BullMQ, when a lock expired or was evicted, and another worker has taken the job
  /^Lock mismatch for job /,
  // from redlock, when an answer was lost or came too late
  /^The operation was unable to achieve a quorum/, /^Cannot extend an already-expired lock/,
  // from LangChain, which takes any failure of FT.INFO for a missing index
  /^Index already exists$/,
  // from socket.io, whose messages may be lost
  /^not heard$/, /^timeout reached while waiting for/,
];

function textOf(error) {
  const causes = error.errors || [];
  return [error.message, ...causes.map((e) => e.message)].filter(Boolean).join('; ') || String(error);
}

// Counts errors by their beginning and keeps those that are not retryable.
class ErrorLog {
  constructor() {
    this.counts = {};
    this.unexpected = [];
  }

  note(error) {
    const text = textOf(error);
    const kind = text.slice(0, 60);
    this.counts[kind] = (this.counts[kind] || 0) + 1;
    if (!RETRYABLE.some((pattern) => pattern.test(text)) && this.unexpected.length < 20) {
      this.unexpected.push(text);
    }
  }

  total() {
    return Object.values(this.counts).reduce((sum, count) => sum + count, 0);
  }
}

module.exports = { ErrorLog, textOf };
