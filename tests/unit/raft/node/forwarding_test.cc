#include "raft/node/forwarding.h"

#include <gtest/gtest.h>

#include <memory>

#include "base/coding.h"

namespace kiwi::raft {
namespace {

constexpr uint64_t kRunId = 0x1122334455667788;

class ForwardedWrite final : public Proposal {
 public:
  explicit ForwardedWrite(std::string records) : records_(std::move(records)) {}
  std::string_view records() const override { return records_; }
  scheduler::Priority priority() const override { return level; }
  bool slow() const override { return false; }
  void Failed(ProposalError) override {}
  EntryTrace trace() const override { return {.id = trace_id}; }

  std::string trace_id;
  scheduler::Priority level = scheduler::Priority::kNormal;

 private:
  const std::string records_;
};

std::string Set(const char* key) {
  std::string record;
  const std::string_view args[] = {"set", key, "v"};
  AppendCommand(0, args, &record);
  return record;
}

std::string Forward(const std::vector<Proposal*>& writes, uint64_t run_id = kRunId) {
  std::vector<SequencedProposal> numbered;
  for (Proposal* const write : writes) numbered.push_back({numbered.size() + 1, write});
  return EncodeForward(run_id, /*term=*/7, /*commit=*/40, numbered);
}

ForwardAnswer RefusalOf(const std::string& message) {
  return DecodeForwardAnswer(RemoteProposal::RefusalOf(message), kRunId);
}

Result<std::vector<RemoteProposal*>> Decode(const std::string& message,
                                            const RemoteProposal::Answer& answer) {
  return RemoteProposal::Decode(2, std::make_shared<const std::string>(message), answer);
}

const RemoteProposal::Answer kNobodyAnswers = [](NodeId, const std::string&) { FAIL(); };

TEST(Forwarding, DamagedRecordRefusesWholeMessage) {
  ForwardedWrite good(Set("a"));
  ForwardedWrite bad("\x7f not a record");
  std::string message = Forward({&good, &bad});
  EXPECT_FALSE(Decode(message, kNobodyAnswers).ok());

  const ForwardAnswer answer = RefusalOf(message);
  ASSERT_EQ(answer.refusals.size(), 2u);
  for (const auto& [sequence, error] : answer.refusals)
    EXPECT_EQ(error, ProposalError::kUnreadable);
  EXPECT_FALSE(answer.incomplete);
}

TEST(Forwarding, PrioritiesKeepTheBitsOfVersion13) {
  constexpr size_t kFlagsAt = 12;
  const int bits[] = {1, 2, 2, 3};
  for (size_t i = 0; i < scheduler::kClientPriorities.size(); ++i) {
    ForwardedWrite write(Set("a"));
    write.level = scheduler::kClientPriorities[i];
    const std::string message = Forward({&write});
    EXPECT_EQ(message[kFlagsAt] & 3, bits[i]);
    const auto read = Decode(message, kNobodyAnswers);
    ASSERT_TRUE(read.ok());
    EXPECT_EQ(read->front()->priority(), write.level);
    read->front()->Release();
  }
}

TEST(Forwarding, CarriesTraceIds) {
  ForwardedWrite plain(Set("a"));
  ForwardedWrite traced(Set("b"));
  traced.trace_id = "order-17";
  const auto read = Decode(Forward({&plain, &traced}), kNobodyAnswers);
  ASSERT_TRUE(read.ok());
  ASSERT_EQ(read->size(), 2u);
  EXPECT_EQ(read->front()->trace().id, "");
  EXPECT_EQ(read->back()->trace().id, "order-17");
  EXPECT_EQ(read->back()->trace().node, 2u);
  EXPECT_EQ(read->back()->remote_term(), 7u);
  EXPECT_EQ(read->back()->remote_sender(), (std::pair<NodeId, LogIndex>{2, 40}));
  EXPECT_EQ(read->back()->records(), Set("b"));
  for (RemoteProposal* proposal : *read) proposal->Release();

  traced.trace_id = "two words";
  EXPECT_FALSE(Decode(Forward({&traced}), kNobodyAnswers).ok());
}

TEST(Forwarding, ChecksEachWriteSeparately) {
  ForwardedWrite good(Set("good"));
  ForwardedWrite bad(Set("good") + Set("bad"));
  ForwardedWrite last(Set("good"));
  const auto message = std::make_shared<const std::string>(Forward({&good, &bad, &last}));
  std::string answer;
  const auto read = RemoteProposal::Decode(
      2, message, [&](NodeId, std::string bytes) { answer = std::move(bytes); },
      [](const RecordReader& record) {
        return record.command().args[1] == "bad" ? Status(StatusCode::kInvalidArgument, "bad")
                                                 : Status();
      });
  ASSERT_TRUE(read.ok());
  ASSERT_EQ(read->size(), 3u);
  EXPECT_TRUE((*read)[0]->validity().ok());
  EXPECT_EQ((*read)[1]->validity().message(), "bad");
  EXPECT_TRUE((*read)[2]->validity().ok());
  (*read)[0]->Release();
  (*read)[1]->Failed(ProposalError::kRefused);
  (*read)[2]->Release();
  const auto refusals = DecodeForwardAnswer(answer, kRunId).refusals;
  ASSERT_EQ(refusals.size(), 1u);
  EXPECT_EQ(refusals[0].sequence, 2u);
  EXPECT_EQ(refusals[0].error, ProposalError::kRefused);
}

TEST(Forwarding, UnknownOutcomeIsNotAnswered) {
  ForwardedWrite write(Set("a"));
  const auto read = Decode(Forward({&write}), kNobodyAnswers);
  ASSERT_TRUE(read.ok());
  read->front()->Failed(ProposalError::kUnknown);
}

TEST(Forwarding, RefusalOfTruncatedMessageIsIncomplete) {
  ForwardedWrite first(Set("a"));
  ForwardedWrite second(Set("b"));
  const std::string message = Forward({&first, &second});
  for (const size_t size : {size_t{0}, size_t{5}, message.size() - 2}) {
    ASSERT_FALSE(Decode(message.substr(0, size), kNobodyAnswers).ok());
    const ForwardAnswer answer = RefusalOf(message.substr(0, size));
    EXPECT_TRUE(answer.incomplete) << size;
    EXPECT_EQ(answer.refusals.size(), size > 5 ? 1u : 0u) << size;
  }
}

TEST(Forwarding, IgnoresAnswersToEarlierProcess) {
  ForwardedWrite write(Set("a"));
  const ForwardAnswer answer = RefusalOf(Forward({&write}, kRunId + 1));
  EXPECT_TRUE(answer.refusals.empty());
  EXPECT_FALSE(answer.incomplete);
}

TEST(Forwarding, DamagedAnswerIsIncomplete) {
  ForwardedWrite first(Set("a"));
  ForwardedWrite second(Set("b"));
  std::string bytes = RemoteProposal::RefusalOf(Forward({&first, &second}));
  bytes.pop_back();
  const ForwardAnswer answer = DecodeForwardAnswer(bytes, kRunId);
  EXPECT_EQ(answer.refusals.size(), 1u);
  EXPECT_TRUE(answer.incomplete);
}

}  // namespace
}  // namespace kiwi::raft
