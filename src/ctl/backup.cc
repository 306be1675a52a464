#include "ctl/backup.h"

#include <utility>

#include "ctl/offline/stored_checkpoint.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

// Nothing has changed on the server, whatever became of the request.
Status Incomplete(const Status& why) {
  return {StatusCode::kNetwork,
          "the backup is not complete, and no file was left: " + std::string(why.message())};
}

Value Text(std::string text) {
  Value value;
  value.text = std::move(text);
  return value;
}

// Stores `reply`, which is the first piece, and all later ones. `client` may be null if the reply is an error.
Result<Value> StoreBackup(Result<Value> reply, Client* client, storage::NewFile& file,
                          const std::string& path,
                          const std::shared_ptr<const storage::Keyring>& keys,
                          const BackupCheck& check) {
  uint64_t bytes = 0;
  while (reply.ok() && !reply->error && !(*reply)["piece"].text.empty()) {
    const std::string& piece = (*reply)["piece"].text;
    KIWI_RETURN_IF_ERROR(file.Append(piece));
    bytes += piece.size();
    reply = client->Command({"RAFT.FETCH_BACKUP", std::to_string(bytes)});
  }
  if (!reply.ok()) return Incomplete(reply.status());
  if (reply->error) return reply;
  if (bytes == 0) return Incomplete({StatusCode::kNetwork, "the node sent no data"});
  const Result<std::optional<CheckpointReport>> contents = VerifyBackup(file.partial_path(), keys);
  KIWI_RETURN_IF_ERROR(
      contents.status().WithContext("the backup does not load, and no file was left"));
  if (check) KIWI_RETURN_IF_ERROR(check(*contents, (*reply)["shard"].number()));
  KIWI_RETURN_IF_ERROR(file.Commit());
  Value report;
  report.list = true;
  report.items = {Text("path"), Text(path),       Text("index"), (*reply)["index"],
                  Text("term"), (*reply)["term"], Text("bytes"), Text(std::to_string(bytes))};
  return report;
}

}  // namespace

Result<Value> FetchBackup(ClusterClient* cluster, const std::string& path, bool stale,
                          const std::shared_ptr<const storage::Keyring>& keys,
                          const BackupCheck& check, const std::function<Status()>& on_begun) {
  storage::NewFile file(path);
  KIWI_RETURN_IF_ERROR(file.Create());
  std::unique_ptr<Client> client;
  std::vector<std::string> begin = {"RAFT.FETCH_BACKUP", "0"};
  if (stale) begin.emplace_back("STALE");
  Result<Value> reply = cluster->TellAny(begin, &client);
  if (on_begun && reply.ok() && !reply->error) KIWI_RETURN_IF_ERROR(on_begun());
  return StoreBackup(std::move(reply), client.get(), file, path, keys, check);
}

Result<Value> FetchBackup(Client* client, const std::string& path,
                          const std::shared_ptr<const storage::Keyring>& keys) {
  storage::NewFile file(path);
  KIWI_RETURN_IF_ERROR(file.Create());
  client->SetTimeout(kConversationMs);
  return StoreBackup(client->Command({"RAFT.FETCH_BACKUP", "0"}), client, file, path, keys,
                     nullptr);
}

}  // namespace kiwi::ctl
