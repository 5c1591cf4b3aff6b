import java.util.UUID;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FileUtil;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.IntWritable;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.mapreduce.Job;
import org.apache.hadoop.mapreduce.lib.input.FileInputFormat;
import org.apache.hadoop.mapreduce.lib.map.TokenCounterMapper;
import org.apache.hadoop.mapreduce.lib.output.FileOutputFormat;
import org.apache.hadoop.mapreduce.lib.reduce.IntSumReducer;

/** Counts words with Hadoop's built-in mapper and reducer, and checks the result. */
class SmokeTest {
  public static void main(String[] arguments) throws Exception {
    var job = Job.getInstance();
    job.setJobName("smoke-test");
    job.setMapperClass(TokenCounterMapper.class);
    job.setReducerClass(IntSumReducer.class);
    job.setOutputKeyClass(Text.class);
    job.setOutputValueClass(IntWritable.class);

    try (var files = FileSystem.get(job.getConfiguration())) {
      var directory = new Path("/tmp/smoke-test-" + UUID.randomUUID());
      files.mkdirs(directory);
      FileUtil.write(files, new Path(directory, "input"), "to be or not to be");
      files.deleteOnExit(directory);
      FileInputFormat.addInputPath(job, new Path(directory, "input"));
      FileOutputFormat.setOutputPath(job, new Path(directory, "output"));
      require(job.waitForCompletion(false), "the job failed: " + job.getStatus().getFailureInfo());
      var counts = new String(files.open(new Path(directory, "output/part-r-00000")).readAllBytes());
      require(counts.equals("be\t2\nnot\t1\nor\t1\nto\t2\n"), "wrong counts: " + counts);
    }
  }

  /** Prints the message as one line, because `mezzo service explain` shows only the last line. */
  static void require(boolean condition, String message) {
    if (!condition) {
      System.err.println(message.replace('\n', ' '));
      System.exit(1);
    }
  }
}
