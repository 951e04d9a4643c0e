# Sums up the output of `cargo test` for scripts/test.sh, which sets `skipped`, `status` and `seconds`.

/^Suite: / { name[++suites] = $2; is_doc = 0 }
/^ +Doc-tests / { name[++suites] = $2 "/doc"; is_doc = 1 }

# test result: ok. 3 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s
/^test result: / {
  # A test may run its binary again, so only the last result counts. rustdoc has two that add up.
  passed[suites] = is_doc * passed[suites] + $4
  failed[suites] = is_doc * failed[suites] + $6
  ignored[suites] = is_doc * ignored[suites] + $8
  time[suites] = is_doc * time[suites] + $NF
}

END {
  printf "\n%-48s %6s %8s\n", "Suite", "Tests", "Seconds"
  for (i = 1; i <= suites; i++) {
    if (passed[i] + failed[i] > 0) printf "%-48s %6d %8.1f\n", name[i], passed[i] + failed[i], time[i]
    all_passed += passed[i]
    all_failed += failed[i]
    all_ignored += ignored[i]
  }
  printf "\nThe run took %d min %d s.\n", seconds / 60, seconds % 60
  if (all_ignored > 0) printf "%d tests are marked as ignored, and run in other recipes.\n", all_ignored
  # The harness counts a skipped test as passed.
  printf "%s: %d tests passed, %d failed, %d skipped.\n", status == 0 ? "OK" : "FAILED", all_passed - skipped, all_failed, skipped
}
