// Files in memory that run a test's code between writes and fail when they are told to.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "storage/fs/files.h"

namespace kiwi::keyspace {

class TestFiles final : public storage::Files {
 public:
  std::function<void()> before_append;
  int writes_left = 1 << 30;  // Operations fail once this reaches 0.
  int careless_replaces = 0;  // replacements of unsynced files

  Result<std::unique_ptr<storage::FileWriter>> Create(const std::string& name) override {
    KIWI_RETURN_IF_ERROR(Fail());
    KIWI_ASSIGN_OR_RETURN(std::unique_ptr<storage::FileWriter> inner, inner_->Create(name));
    return std::unique_ptr<storage::FileWriter>(std::make_unique<Writer>(this, std::move(inner)));
  }
  Result<std::unique_ptr<storage::FileReader>> Open(const std::string& name) const override {
    return inner_->Open(name);
  }
  Status Replace(const std::string& from, const std::string& to) override {
    KIWI_RETURN_IF_ERROR(Fail());
    careless_replaces += !synced_;
    return inner_->Replace(from, to);
  }
  Status Remove(const std::string& name) override { return inner_->Remove(name); }

 private:
  class Writer final : public storage::FileWriter {
   public:
    Writer(TestFiles* files, std::unique_ptr<storage::FileWriter> inner)
        : files_(*files), inner_(std::move(inner)) {}
    Status Append(std::string_view bytes) override {
      if (files_.before_append) files_.before_append();
      KIWI_RETURN_IF_ERROR(files_.Fail());
      files_.synced_ = false;
      return inner_->Append(bytes);
    }
    Status Sync() override {
      KIWI_RETURN_IF_ERROR(files_.Fail());
      files_.synced_ = true;
      return inner_->Sync();
    }

   private:
    TestFiles& files_;
    const std::unique_ptr<storage::FileWriter> inner_;
  };

  Status Fail() {
    if (writes_left-- > 0) return {};
    writes_left = 0;
    return {StatusCode::kNoSpace, "the test's disk is full"};
  }

  const std::unique_ptr<storage::Files> inner_ = storage::OpenMemoryFiles();
  bool synced_ = true;
};

}  // namespace kiwi::keyspace
