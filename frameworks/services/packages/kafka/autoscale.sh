# Rounds up. Kafka can delete a segment while `du` runs.
volume_percent() {
  local used size=$VOLUME_MB
  read -r used _ < <(du -sm "$DATA/log")
  echo $(((used * 100 + size - 1) / size))
}

# Prints the id of the last broker if the other brokers have had room for its data in $DELAY_CHECKS checks in a row.
# Otherwise prints the reason.
find_spare_broker() {
  local file=$DATA/low-usage last=${BROKER_IDS##*,} brokers='' checks=0 verdict=''
  if ((PERCENT_AFTER > PERCENT_MAX)); then
    rm -f "$file"
    echo "the remaining volumes would be $PERCENT_AFTER % full, but the limit is $PERCENT_MAX %"
    return
  fi
  # The delay starts again after an hour without checks, and whenever a broker is added or removed.
  if [[ -s $file ]] && (($(date +%s) - $(date -r "$file" +%s) < 3600)); then
    read -r brokers checks verdict <"$file"
  fi
  [[ $brokers == "$BROKER_IDS" ]] || checks=0 verdict=''
  checks=$((checks + 1))
  if ((checks < DELAY_CHECKS)); then
    echo "$BROKER_IDS $checks" >"$file"
    echo "the usage has been low for $checks of $DELAY_CHECKS minutes"
    return
  fi
  # An obstacle can last for months, so only every tenth check starts Java to look at it again.
  if [[ ! $verdict ]] || ((checks % 10 == 0)); then
    verdict=$(admin require-spare "$last" "$PERCENT_MAX" 2>&1 | tail -n 1) && verdict=$last
  fi
  echo "$BROKER_IDS $checks $verdict" >"$file"
  # A cancelled removal must not start again at once.
  [[ $verdict != "$last" ]] || rm "$file"
  echo "$verdict"
}
