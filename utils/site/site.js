// Removes filler words from a query on its way to the theme's search worker. The theme treats each word as a prefix, so the
// "a" in "add a node" would favour every heading with a word that begins with that letter.
(() => {
  const QUERY_MESSAGE = 2;
  const FILLER = /^(a|an|the|i|my|do|does|not|is|are|can|how|what|when|why|to|of|in|on|for|with)\??\*?$/i;
  const postMessage = Worker.prototype.postMessage;
  Worker.prototype.postMessage = function (message, ...rest) {
    if (message.type === QUERY_MESSAGE) {
      const words = message.data.trim().split(/\s+/).filter((word) => !FILLER.test(word));
      if (words.length > 0) message = { ...message, data: words.join(" ").replace(/\?/g, "") };
    }
    postMessage.call(this, message, ...rest);
  };
})();
